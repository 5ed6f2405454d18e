//! What clients and the operator do in a round.

mod reuse;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_seeded::chance;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::client::{Client, CopySource, Push};
use crate::image::{Image, Repository, Tag};
use crate::settings::{Feature, one_of};
use crate::site::Site;
use crate::world::trace::{self, Detail};
use crate::{operator, remote};

/// The most images that run on machines at a time.
const DEPLOYMENTS: usize = 2;

/// The most nodes that are asked for a deleted image, so that a large cluster does not slow a history further.
const READERS: usize = 4;

/// Several times as long as a read without faults.
const READ_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Action {
    Push,
    /// Of an earlier image, whose parts a collection may be removing
    PushAgain,
    /// Sends only the manifest of an earlier image
    Retag,
    /// Of content that a collection has condemned, just before or during its removal
    Reuse,
    /// Three clients move, delete and read one tag at the same time
    Race,
    /// With one chunk in each round
    SlowPush,
    AbandonedPush,
    /// Uploads bytes under the digest of others
    WrongBytes,
    Pull,
    /// From now on, an image is pulled in each round
    Deploy,
    DeleteTag,
    DeleteImage,
    Restore,
    Collect,
    CollectNow,
    RunRetention,
    /// Three clients push their images to one immutable tag at the same time
    Release,
    /// Moves or deletes a tag at the remote registry
    ChangeRemote,
    /// Of a tag of the remote registry, through the mirror or from its copy
    PullCopy,
}

impl Action {
    pub(crate) fn needs_feature(self) -> bool {
        matches!(self, Self::Release | Self::ChangeRemote | Self::PullCopy)
    }
}

pub(crate) struct Workload {
    site: Rc<Site>,
    /// Few, so that requests meet.
    repositories: [Repository; 2],
    slow_pushes: RefCell<Vec<Push>>,
    deployments: RefCell<Vec<(Rc<Image>, Option<Tag>)>>,
    /// The clients that wait for a collection.
    reusers: RefCell<Vec<JoinHandle<()>>>,
}

impl Workload {
    pub(crate) fn new(site: Rc<Site>) -> Self {
        let second = match site.cluster.settings.retention {
            Some(_) => Repository::Builds,
            None => Repository::App,
        };
        let first = match site.cluster.settings.quota {
            Some(_) => Repository::Library,
            None => one_of(&Repository::LOCAL),
        };
        Self {
            site,
            repositories: [first, second],
            slow_pushes: RefCell::default(),
            deployments: RefCell::default(),
            reusers: RefCell::default(),
        }
    }

    pub(crate) async fn act(self: &Rc<Self>, action: Action) {
        let site = &*self.site;
        let client = Client::behind_balancer(site);
        let settings = &site.cluster.settings;
        let earlier = self.earlier_push();

        match (action, earlier) {
            (Action::SlowPush, _) => {
                let (image, tag) = self.new_image();
                trace::record(
                    Detail::Clients,
                    format_args!("a slow push of {} begins", image.id),
                );
                self.continue_slowly(Push::new(image, tag, true, 4)).await;
            }
            (Action::Reuse, _) => Box::pin(self.begin_reuse()).await,
            (Action::WrongBytes, _) => client.upload_wrong_bytes(&self.new_image().0).await,
            (Action::Race, _) => self.race().await,
            (Action::AbandonedPush, _) => self.abandon_push().await,
            (Action::Pull, Some((image, tag))) => pull(client, &image, tag.as_ref()).await,
            (Action::Deploy, Some(pushed)) => {
                let mut deployments = self.deployments.borrow_mut();
                deployments.insert(0, pushed);
                deployments.truncate(DEPLOYMENTS);
            }
            (Action::DeleteImage, Some((image, tag))) => {
                self.watched(tag.as_ref(), self.delete_image(&image)).await;
            }
            (Action::PushAgain, Some((image, _))) if has_moving_tags(&image) => {
                self.push(&image, Some(moving_tag(&image)), false).await;
            }
            (Action::Retag, Some((image, _))) if has_moving_tags(&image) => {
                let tag = moving_tag(&image);
                self.watched(Some(&tag), client.retag(&image, &tag)).await;
            }
            (Action::DeleteTag, Some((image, Some(tag)))) if has_moving_tags(&image) => {
                self.watched(Some(&tag), client.delete_tag(&tag)).await;
            }
            (Action::Restore, Some((image, Some(tag))))
                if has_moving_tags(&image) && !tag.is_release() =>
            {
                operator::restore(site, &image, &tag).await;
            }
            (Action::Collect, _) => {
                operator::collect(site, false, chance::one_in(3)).await;
            }
            (Action::CollectNow, _) => {
                operator::collect(site, true, chance::one_in(2)).await;
            }
            (Action::RunRetention, _) if settings.retention.is_some() => {
                operator::run_retention(site).await;
            }
            (Action::Release, _) if settings.has(Feature::Immutable) => self.release().await,
            (Action::ChangeRemote, _) if let Some(remote) = &site.remote => {
                remote::change_tag(remote).await;
            }
            (Action::PullCopy, _) if site.remote.is_some() => self.pull_copy().await,
            // Also in place of an action that has nothing to act on.
            _ => {
                let (image, tag) = self.new_image();
                self.push(&image, tag, true).await;
            }
        }
    }

    /// The requests of each round: the next chunks of slow pushes, and the pulls of deployed images.
    pub(crate) async fn carry_on(&self) {
        let pushes = self
            .slow_pushes
            .take()
            .into_iter()
            .map(|push| self.continue_slowly(push));

        // Machines pull at the read-only node, if there is one.
        let cluster = &self.site.cluster;
        let replica = cluster
            .nodes()
            .into_iter()
            .find(|node| cluster.node_settings(*node).is_read_only);
        let client = match replica {
            Some(node) => Client::of_node(&self.site, node),
            None => Client::behind_balancer(&self.site),
        };
        let deployments = self.deployments.borrow().clone();
        let pulls = deployments.iter().map(async |(image, tag)| {
            if let Some(tag) = tag {
                client.resolve(tag).await;
            }
            client.pull_by_digest(image).await;
        });

        tokio::join!(join_all(pushes), join_all(pulls));
    }

    pub(crate) async fn finish_slow_pushes(&self) {
        let client = Client::behind_balancer(&self.site);
        join_all(
            self.slow_pushes
                .take()
                .into_iter()
                .map(|push| push.finish(client)),
        )
        .await;
    }

    /// Leaves layers without a manifest, and perhaps an open upload.
    pub(crate) async fn abandon_push(&self) {
        let (image, tag) = self.new_image();
        let mut push = Push::new(image, tag, true, 2);
        for _step in 0..2 {
            if push
                .step(Client::behind_balancer(&self.site))
                .await
                .is_some()
            {
                return;
            }
        }
    }

    async fn race(&self) {
        let client = Client::behind_balancer(&self.site);
        let images = [(); 3].map(|()| self.site.model.borrow_mut().new_image(Repository::App));
        let tag = moving_tag(&images[0]);
        let pushes = images
            .iter()
            .map(|image| Push::new(Rc::clone(image), None, true, 1));
        join_all(pushes.map(|push| push.send_parts(client))).await;

        let racers = images.iter().map(async |own| {
            for _request in 0..chance::within(1..6) {
                sleep(chance::millis(0..120)).await;
                let present = client.resolve(&tag).await;
                match (chance::within(0..6), present) {
                    (0, Some(_)) => client.delete_tag(&tag).await,
                    (1 | 2, Some(present)) => self.delete_image(&present).await,
                    _ => client.retag(own, &tag).await,
                };
            }
            client.resolve(&tag).await;
        });
        join_all(racers).await;
    }

    async fn release(&self) {
        let client = Client::behind_balancer(&self.site);
        let tag = Tag::release(chance::within(0..6));
        let push = async |()| {
            let image = self.site.model.borrow_mut().new_image(tag.repository);
            Push::new(image, Some(tag.clone()), true, 1)
                .send_parts(client)
                .await
        };
        let pushes = join_all([(); 3].map(push)).await;

        let racers = pushes.into_iter().flatten().map(async |push| {
            sleep(chance::millis(0..30)).await;
            push.finish(client).await;
            client.resolve(&tag).await;
        });
        join_all(racers).await;
    }

    /// Several machines pull at once, and so share the downloads.
    async fn pull_copy(&self) {
        let settings = &self.site.cluster.settings;
        let mut sources = Vec::new();
        sources.extend(settings.has(Feature::Mirror).then_some(CopySource::Mirror));
        sources.extend(
            settings
                .has(Feature::Sites)
                .then_some(CopySource::Replication),
        );
        let source = one_of(&sources);
        let tag = remote::moving_tag();

        let client = Client::behind_balancer(&self.site);
        join_all((0..chance::within(1..4)).map(|_machine| client.pull_copy(source, &tag))).await;
    }

    async fn continue_slowly(&self, mut push: Push) {
        if push
            .step(Client::behind_balancer(&self.site))
            .await
            .is_none()
        {
            self.slow_pushes.borrow_mut().push(push);
        }
    }

    /// Like docker, tries again after a failure. Some images are then signed.
    async fn push(&self, image: &Rc<Image>, tag: Option<Tag>, is_first: bool) {
        let client = Client::behind_balancer(&self.site);
        let attempt =
            |is_first| Push::new(Rc::clone(image), tag.clone(), is_first, one_of(&[1, 1, 2]));
        let pushing = async {
            if !attempt(is_first).finish(client).await {
                sleep(chance::millis(0..2_000)).await;
                attempt(false).finish(client).await;
            }
        };
        self.watched(tag.as_ref().filter(|_| has_moving_tags(image)), pushing)
            .await;
        client.sign(image).await;
    }

    /// Reads a tag before and after its change, at one node, which could answer from its cache.
    async fn watched<T>(&self, tag: Option<&Tag>, change: impl Future<Output = T>) {
        let (Some(tag), Some(node)) = (tag, self.site.cluster.pick_node(false)) else {
            change.await;
            return;
        };
        let reader = Client::of_node(&self.site, node);
        tokio::join!(reader.resolve(tag), change);
        reader.resolve(tag).await;
    }

    /// Reads the manifest before and after, at several nodes: one of them may have missed the deletion.
    async fn delete_image(&self, image: &Image) -> bool {
        let read_at_nodes = async || {
            let nodes = self.site.cluster.nodes().into_iter().take(READERS);
            let reads = nodes.map(|node| Client::of_node(&self.site, node).pull_manifest(image));
            let _or_node_hangs = timeout(READ_WITHIN, join_all(reads)).await;
        };

        if chance::one_in(2) {
            read_at_nodes().await;
        }
        let is_gone = Client::behind_balancer(&self.site)
            .delete_image(image)
            .await;
        read_at_nodes().await;
        is_gone
    }

    fn new_image(&self) -> (Rc<Image>, Option<Tag>) {
        let repository = one_of(&self.repositories);
        let image = self.site.model.borrow_mut().new_image(repository);
        let tag = if has_moving_tags(&image) {
            (!chance::one_in(8)).then(|| moving_tag(&image))
        } else {
            Some(Tag::of_build(&image))
        };
        (image, tag)
    }

    /// Prefers the recent ones.
    fn earlier_push(&self) -> Option<(Rc<Image>, Option<Tag>)> {
        let pushes = self.site.model.borrow().pushes();
        let oldest = pushes.len().saturating_sub(one_of(&[2, 5, usize::MAX]));
        chance::pick(&pushes[oldest..])
    }
}

async fn pull(client: Client<'_>, image: &Image, tag: Option<&Tag>) {
    match tag {
        Some(tag) if chance::one_in(2) => {
            if let Some(image) = client.resolve(tag).await {
                client.pull_parts(&image).await;
            }
        }
        _ => drop(client.pull_by_digest(image).await),
    }
}

fn has_moving_tags(image: &Image) -> bool {
    image.repository != Repository::Builds
}

fn moving_tag(image: &Image) -> Tag {
    Tag {
        repository: image.repository,
        name: one_of(&["latest", "latest", "stable"]).to_owned(),
    }
}
