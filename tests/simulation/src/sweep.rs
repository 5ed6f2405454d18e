//! Fails each request to the storage in turn, during one change of a registry with default settings and a webhook.

use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::client::{Client, Push};
use crate::history::{check_service, succeeds_in_time};
use crate::image::{Image, Repository, Tag};
use crate::settings::{Feature, SetUp, Settings};
use crate::site::{SETTLING, Site};
use crate::storage::traffic::{StepFailure, StorageRequest, Trap};
use crate::world::clock::{self, Time};
use crate::world::trace;
use crate::{inspection, journal, operator, status, webhooks};

/// A bucket's driver repeats a request for 20 s.
const FAILS_FOR: Duration = Duration::from_secs(25);

/// A collection may wait for the lease and the signed requests of a killed node, and then for its next attempt.
const ENDS_WITHIN: Duration = Duration::from_mins(3);

const DOUBTS_END_WITHIN: Duration = Duration::from_mins(2);

/// Longer than the push window, and shorter than the periods for which doubt keeps an image.
const PAST_WINDOW: Duration = Duration::from_hours(48);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SweptChange {
    /// Of a new image, under a new tag
    Push,
    /// Of a tag, to a stored image
    Move,
    DeleteTag,
    DeleteImage,
    /// Of a tag's previous image
    Restore,
    /// Of the previous image, with `--now --delete-untagged`
    Collect,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SweepCase {
    pub(crate) set_up: SetUp,
    pub(crate) change: SweptChange,
    pub(crate) failure: StepFailure,
    pub(crate) step: usize,
}

/// A request to the storage.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    /// Without digests, times and ids, which any change of the program may move.
    pub(crate) name: String,
    pub(crate) is_read: bool,
}

/// The tag `app:prod` has had the `previous` image, and has the `present` one. Both are signed, and have two platforms.
struct Sweep {
    site: Rc<Site>,
    change: SweptChange,
    prod: Tag,
    previous: Rc<Image>,
    present: Rc<Image>,
    next: Rc<Image>,
}

/// Passes the change's requests to `on_steps`, up to the failed one.
pub(crate) async fn run(case: SweepCase, on_steps: impl FnOnce(Vec<Step>)) {
    let mut settings = Settings::smallest(case.set_up);
    settings.features.push(Feature::Webhooks);
    let site = Site::start(settings);
    let sweep = Box::pin(Sweep::prepare(Rc::clone(&site), case.change)).await;

    let began = clock::now();
    let failing = sweep.attempt_with(Trap::new(case.step, case.failure));
    let (has_succeeded, trap) = site
        .during(|model| &mut model.faults, Box::pin(failing))
        .await;
    on_steps(trap.requests.iter().map(Step::of).collect());
    inspection::check(&site);

    if !has_succeeded && !succeeds_in_time(async || sweep.attempt().await).await {
        trace::violated(&[], "the repeated request fails");
    }
    inspection::check(&site);

    Box::pin(sweep.check_result()).await;
    Box::pin(sweep.check_record(began)).await;
    Box::pin(sweep.check_undo()).await;
    Box::pin(sweep.check_garbage()).await;
    status::check_all_is_well(&site).await;
}

impl Sweep {
    async fn prepare(site: Rc<Site>, change: SweptChange) -> Self {
        check_service(&site).await;
        let [previous, present, next] = [(); 3].map(|()| {
            let mut model = site.model.borrow_mut();
            model.add_image(|id| Image::signed_index(id, Repository::App))
        });
        let prod = Tag::new(Repository::App, "prod");

        let client = Client::behind_balancer(&site);
        for image in [&previous, &present] {
            let push = Push::new(Rc::clone(image), Some(prod.clone()), true, 1);
            assert!(push.finish(client).await && client.sign(image).await);
            sleep(SETTLING).await;
            assert!(client.pull_by_digest(image).await);
            sleep(SETTLING).await;
        }
        if change == SweptChange::Move {
            assert!(
                Push::new(Rc::clone(&next), None, true, 1)
                    .finish(client)
                    .await
            );
        }

        site.skip(PAST_WINDOW).await;
        Self {
            site,
            change,
            prod,
            previous,
            present,
            next,
        }
    }

    async fn attempt_with(&self, trap: Trap) -> (bool, Trap) {
        let traffic = &self.site.cluster.storage.traffic;
        traffic.lock().trap = Some(trap);

        let failed_at = || {
            traffic
                .lock()
                .trap
                .as_ref()?
                .caught()
                .map(|request| request.at)
        };
        let attempting = async {
            let has_succeeded = self.attempt().await;
            sleep(SETTLING).await;
            has_succeeded
        };
        let mut attempting = Box::pin(attempting);

        let mut has_succeeded = None;
        loop {
            match failed_at() {
                Some(at) if clock::now() >= at + FAILS_FOR => break,
                None if has_succeeded.is_some() => break,
                _ => {}
            }
            tokio::select! {
                ended = &mut attempting, if has_succeeded.is_none() => has_succeeded = Some(ended),
                () = sleep(Duration::from_secs(1)) => {}
            }
        }

        let trap = traffic.lock().trap.take().expect("it was set above");
        match has_succeeded {
            Some(has_succeeded) => (has_succeeded, trap),
            None => (attempting.await, trap),
        }
    }

    /// Returns whether its client would stop repeating it.
    async fn attempt(&self) -> bool {
        let site = &*self.site;
        let client = Client::behind_balancer(site);
        let attempt = async {
            match self.change {
                SweptChange::Push => {
                    let (tag, _) = self.result();
                    Push::new(Rc::clone(&self.next), Some(tag), false, 1)
                        .finish(client)
                        .await
                }
                SweptChange::Move => client.retag(&self.next, &self.prod).await,
                SweptChange::DeleteTag => client.delete_tag(&self.prod).await,
                SweptChange::DeleteImage => client.delete_image(&self.present).await,
                // The command refuses to undo a restoration.
                SweptChange::Restore => {
                    operator::restore_previous(site, &self.previous, &self.prod).await
                        || self.leads_to(&self.prod, Some(&self.previous)).await
                }
                SweptChange::Collect => operator::collect(site, true, true).await,
            }
        };

        timeout(ENDS_WITHIN, Box::pin(attempt))
            .await
            .unwrap_or_else(|_elapsed| {
                trace::violated(&[], "the request does not end");
                false
            })
    }

    /// The changed tag, and its image afterwards.
    fn result(&self) -> (Tag, Option<&Image>) {
        let prod = self.prod.clone();
        match self.change {
            SweptChange::Push => (Tag::new(Repository::App, "next"), Some(&self.next)),
            SweptChange::Move => (prod, Some(&self.next)),
            SweptChange::DeleteTag | SweptChange::DeleteImage => (prod, None),
            SweptChange::Restore => (prod, Some(&self.previous)),
            SweptChange::Collect => (prod, Some(&self.present)),
        }
    }

    async fn leads_to(&self, tag: &Tag, image: Option<&Image>) -> bool {
        let found = Client::behind_balancer(&self.site).resolve(tag).await;
        found.map(|found| found.id) == image.map(|image| image.id)
    }

    async fn check_result(&self) {
        check_service(&self.site).await;
        // The client objects if the image is served after its deletion.
        if self.change == SweptChange::DeleteImage {
            Client::behind_balancer(&self.site)
                .pull_manifest(&self.present)
                .await;
        }

        let (tag, image) = self.result();
        if !self.leads_to(&tag, image).await {
            trace::violated(
                &[tag.to_string()],
                "the repeated request leaves the tag with another image",
            );
        }
    }

    /// Whichever attempt has changed the tag, the history and the webhook tell of it once, with its former image.
    async fn check_record(&self, began: Time) {
        let former = match self.change {
            SweptChange::Collect => return,
            SweptChange::Push => None,
            _ => Some(&self.present.top.digest),
        };
        let (tag, image) = self.result();
        let new = image.map(|image| &image.top.digest);

        // The event is queued before the entry, and a doubtful change is given up within this time.
        sleep(DOUBTS_END_WITHIN).await;
        journal::check_last_change(&self.site, &tag, former, new).await;
        webhooks::check_change(&self.site, began, &tag, former, new);
    }

    async fn check_undo(&self) {
        use SweptChange::{DeleteImage, DeleteTag, Move};
        if !matches!(self.change, Move | DeleteTag | DeleteImage) {
            return;
        }

        let site = &*self.site;
        let restores = async || operator::restore_previous(site, &self.present, &self.prod).await;
        let subjects = [self.prod.to_string()];
        if !succeeds_in_time(restores).await {
            trace::violated(&subjects, "`restore` fails");
        } else if !self.leads_to(&self.prod, Some(&self.present)).await {
            trace::violated(
                &subjects,
                "`restore` gives the tag another image than its previous one",
            );
        } else if !Client::behind_balancer(site)
            .finds_signature(&self.present)
            .await
        {
            trace::violated(&subjects, "`restore` leaves out the signature");
        }
    }

    /// Unlike in a random history, the fault is no reason to keep an image: each was pulled only under its tag.
    async fn check_garbage(&self) {
        let site = &*self.site;
        let tags = site.model.borrow().attempts.tags();
        for tag in tags {
            let deletes = async || Client::behind_balancer(site).delete_tag(&tag).await;
            if !succeeds_in_time(deletes).await {
                trace::violated(&[tag.to_string()], "a tag cannot be deleted");
            }
        }

        // The first collection may find a run that the failure has left open.
        for _collection in 0..2 {
            site.skip(PAST_WINDOW).await;
            operator::collect(site, true, true).await;
            if inspection::blobs(site).is_empty() {
                return;
            }
        }
        trace::violated(&[], "garbage stays");
    }
}

impl Step {
    fn of(request: &StorageRequest) -> Self {
        let key = request.key.trim_start_matches("docker/registry/v2/");
        let is_varying = |name: &str| {
            name != "sha256" && (name.len() == 2 || name.contains(|c: char| c.is_ascii_digit()))
        };
        let names = key
            .split('/')
            .map(|name| if is_varying(name) { "*" } else { name });
        let pattern = names.collect::<Vec<_>>().join("/");

        Self {
            name: format!("{} {pattern}", request.operation),
            is_read: request.is_read(),
        }
    }
}
