//! A registry or cluster, with the model of what it has promised. Clients, operator and faults share it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::succeeds_in_time;
use crate::image::{ImageId, Tag};
use crate::model::{Model, Periods, Span};
use crate::settings::{Feature, Settings};
use crate::webhooks::Endpoint;
use crate::world::{self, clock, trace};

/// The records of a request are saved within this time after its answer, and jobs end that a skip has made due.
pub(crate) const SETTLING: Duration = Duration::from_secs(3);

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) model: RefCell<Model>,
    /// The upstream of its mirror, or its peer.
    pub(crate) remote: Option<Rc<Self>>,
    pub(crate) endpoint: Option<Rc<Endpoint>>,
}

impl Site {
    /// Its machines run from now on.
    pub(crate) fn start(settings: Settings) -> Rc<Self> {
        let endpoint = settings
            .has(Feature::Webhooks)
            .then(Rc::<Endpoint>::default);
        if let Some(endpoint) = endpoint.clone() {
            spawn_local(async move { endpoint.serve().await });
        }

        let site = Rc::new(Self {
            endpoint,
            remote: settings.of_remote().map(Self::start),
            model: RefCell::new(Model::new(settings.clone())),
            cluster: Cluster::new(settings),
        });

        let running = Rc::clone(&site);
        spawn_local(async move { running.cluster.keep_running().await });
        site
    }

    /// Skips time, and waits until the nodes have their leases again.
    pub(crate) async fn skip(&self, time: Duration) {
        sleep(SETTLING).await;
        world::skip(time).await;
        sleep(SETTLING).await;

        for node in self.cluster.nodes() {
            let has_lease = async || Client::of_node(self, node).has_lease().await;
            if !succeeds_in_time(has_lease).await {
                trace::violated(&[], format_args!("{node} does not recover"));
            }
        }
    }

    /// Enters the time of `work` in these periods of the model.
    pub(crate) async fn during<T>(
        &self,
        periods: fn(&mut Model) -> &mut Periods,
        work: impl Future<Output = T>,
    ) -> T {
        let period = periods(&mut self.model.borrow_mut()).begin(clock::now());
        let result = work.await;
        periods(&mut self.model.borrow_mut()).end(period, clock::now());
        result
    }

    /// Compares what `reader` has found under a tag with the model.
    pub(crate) fn check_tag(&self, reader: &str, tag: &Tag, found: Option<ImageId>, read: Span) {
        let answers = self.model.borrow().answers_for(tag, read);
        if answers.contains(&found) {
            return;
        }

        let name = |image: Option<ImageId>| {
            image.map_or_else(|| "no image".to_owned(), |image| image.to_string())
        };
        let expected: Vec<String> = answers.into_iter().map(name).collect();
        let subjects = [&expected[..], &[tag.to_string(), name(found)]].concat();
        if expected.is_empty() {
            return trace::violated(
                &subjects,
                format_args!("the immutable tag {tag} has accepted two images"),
            );
        }

        let expected = expected.join(" or ");
        trace::violated(
            &subjects,
            format_args!(
                "{reader} has {} under {tag}, instead of {expected}",
                name(found)
            ),
        );
    }

    /// Reports a broken promise about an image, with the history of its tags.
    pub(crate) fn violated(&self, image: ImageId, promise: impl std::fmt::Display) {
        let mut subjects = vec![image.to_string()];
        for (pushed, tag) in self.model.borrow().pushes() {
            if pushed.id == image {
                subjects.extend(tag.as_ref().map(Tag::to_string));
            }
        }
        trace::violated(&subjects, promise);
    }
}
