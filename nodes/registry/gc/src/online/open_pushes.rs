//! Finds the links of pushes in progress: a client has written or looked them up, and no later manifest names them.
//!
//! Requests do not say which push they belong to. So a repository counts as a whole: its pushes make progress as long as
//! bytes arrive or such links appear, without a pause longer than the [`period`].

mod ended;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use roadstead_content::{Backend, CollectionView};
use roadstead_metadata_client::{GcObject, Timestamp};
use roadstead_oci::{Digest, Name};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use ended::EndedPushes;

/// A push without progress for this time has failed. A longer time keeps more of the pushes that a full disk has ended.
pub(super) const PERIOD: Duration = Duration::from_mins(10);

/// Builds that fail one after the other look like one endless push. Its links go at this age, or after `gc.window` if that is longer.
const LONGEST_PUSH: Duration = Duration::from_hours(24);

/// The times of files may be ahead of the journal's by this much.
const CLOCK_SKEW: Duration = Duration::from_secs(2);

/// The longest pause of a push in progress: never longer than the wait of an ordinary run.
pub(super) fn period(backend: &Backend) -> Duration {
    PERIOD.min(backend.config.gc.window.max(backend.config.gc.grace))
}

/// The condemned links that pushes at this node still need, if the run's wait is too short to protect them.
pub(super) async fn vetoes(backend: &Backend, view: Arc<CollectionView>) -> Vec<GcObject> {
    if view.wait >= period(backend) {
        return Vec::new();
    }

    let mut vetoes = Vec::new();
    for part in view.links() {
        let objects = part.iter().map(|object| (object, None)).collect();
        vetoes.extend(links(backend, objects).await);
    }
    vetoes
}

/// Selects the links of pushes in progress among these objects, which come with the times of their files.
pub(super) async fn links(
    backend: &Backend,
    objects: Vec<(&GcObject, Option<SystemTime>)>,
) -> HashSet<GcObject> {
    let now = Timestamp::from(roadstead_util::system_clock()());
    let in_flight = backend.collection.in_flight();
    let requested = in_flight.layer_times();

    let mut repositories = HashMap::<Name, Repository<'_>>::new();
    for (object, written) in objects {
        if let GcObject::Layer { repository, digest } | GcObject::Revision { repository, digest } =
            object
        {
            let written = written.map_or_default(|time| Timestamp::from(time).minus(CLOCK_SKEW));
            let used = written.max(requested(object).unwrap_or_default());
            let link = Link {
                object,
                digest,
                written,
                used,
            };
            repositories
                .entry(repository.clone())
                .or_default()
                .links
                .push(link);
        }
    }

    for upload in in_flight.uploads() {
        if let Some(repository) = repositories.get_mut(&upload.repository) {
            repository.uploads.push(Activity {
                began: upload.opened,
                ended: upload.ended.unwrap_or(now),
            });
        }
    }

    let reads = repositories.iter().map(|(name, repository)| {
        let reading = repository.open_links(backend, name, now);
        reading.map(Ok::<_, Infallible>)
    });
    let Ok(open) = run_side_by_side(ITEMS_AT_ONCE, reads).boxed().await;
    open.into_iter().flatten().collect()
}

/// A link that no image needs. An unknown time is 0.
#[derive(Debug, Clone, Copy)]
struct Link<'a> {
    object: &'a GcObject,
    digest: &'a Digest,
    written: Timestamp,
    /// When it was written, or last looked up at this node.
    used: Timestamp,
}

impl Link<'_> {
    fn is_layer(&self) -> bool {
        matches!(self.object, GcObject::Layer { .. })
    }
}

#[derive(Debug, Clone, Copy)]
struct Activity {
    began: Timestamp,
    ended: Timestamp,
}

#[derive(Debug, Default)]
struct Repository<'a> {
    links: Vec<Link<'a>>,
    uploads: Vec<Activity>,
}

impl Repository<'_> {
    async fn open_links(&self, backend: &Backend, name: &Name, now: Timestamp) -> Vec<GcObject> {
        let pause = period(backend);
        let window = backend.config.gc.window;
        let oldest = now.minus(window.max(LONGEST_PUSH));

        // The journal is read only as far as it can matter: each entry costs the read of a manifest.
        let earliest = self.progress_since(&self.links, pause, now).max(oldest);
        let may_be_open = |link: &&Link<'_>| {
            link.used > earliest || (!link.is_layer() && link.used > now.minus(window))
        };
        let mut open: Vec<Link<'_>> = self.links.iter().filter(may_be_open).copied().collect();

        let mut pushes = EndedPushes::default();
        if let Some(first) = open.iter().map(|link| link.used).min() {
            match EndedPushes::read(&*backend.store, &backend.journal, name, first.minus(pause))
                .await
            {
                Ok(read) => pushes = read,
                Err(error) => {
                    tracing::warn!(%error, repository = %name, "garbage collection: could not read the history; recent content stays");
                    return open.iter().map(|link| link.object.clone()).collect();
                }
            }
        }
        open.retain(|link| !pushes.has_ended(link.digest, link.used));

        // The next platform of an index may be built for hours, while the registry sees no request.
        let since = self.progress_since(&open, pause, now);
        open.retain(|link| {
            link.used > since
                || (!link.is_layer() && pushes.awaits_index(link.digest, now.minus(window)))
        });

        // A slow push may have looked up any layer long ago: at another node, or before this process started.
        if let Some(began) = self.start_of_slow_push(&open, pause, since)
            && (!backend.lease.is_single_registry()
                || began < backend.collection.in_flight().layers_known_since())
        {
            open.extend(self.links.iter().filter(|link| link.is_layer()));
        }
        open.iter().map(|link| link.object.clone()).collect()
    }

    /// The time since which the uploads and these links show no pause of this length.
    fn progress_since(&self, links: &[Link<'_>], pause: Duration, now: Timestamp) -> Timestamp {
        let of_links = links.iter().map(|link| Activity {
            began: link.used,
            ended: link.used,
        });
        let mut activities: Vec<_> = of_links.chain(self.uploads.iter().copied()).collect();
        activities.sort_unstable_by_key(|activity| Reverse(activity.ended));

        let mut since = now.minus(pause);
        for activity in activities {
            if activity.ended > since {
                since = since.min(activity.began.minus(pause));
            }
        }
        since
    }

    /// When the earliest slow push began. A push counts as slow after a quarter of the pause, so that one node notices it
    /// before another stops protecting the layers that it looked up. A long upload is noticed by the node that receives
    /// it, and a series of short ones by the leader, which sees their links.
    fn start_of_slow_push(
        &self,
        open: &[Link<'_>],
        pause: Duration,
        since: Timestamp,
    ) -> Option<Timestamp> {
        let layers = open
            .iter()
            .filter(|link| link.is_layer() && link.written > since);
        let times = layers.map(|link| link.written);
        let series = times
            .clone()
            .min()
            .zip(times.max())
            .map(|(began, ended)| Activity { began, ended });

        let activities = self.uploads.iter().copied().chain(series);
        let slow = activities
            .filter(|activity| activity.ended > since.max(activity.began.plus(pause / 4)));
        slow.map(|activity| activity.began).min()
    }
}
