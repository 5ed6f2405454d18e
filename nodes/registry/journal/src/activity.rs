//! The activity file spares an idle site the listings of its bucket, which cost far more than reads. A process that has
//! left work for replication gives the file a new content, and the others list only after they have seen that.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::layout::own::REPLICATION_ACTIVITY;
use tokio::time::Instant;
use uuid::Uuid;

/// One write also announces the work of this period after it: some buckets limit the rate of writes to one object.
const COVERS: Duration = Duration::from_secs(5);

/// The file is read less often the longer it stays the same: after a minute, this often.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// The largest activity file that is read, in bytes.
const LIMIT: usize = 64;

/// The activity file: when this process began its last write, and its last read, which all its watches share.
#[derive(Debug, Default)]
pub struct Activity {
    written: Mutex<Option<Instant>>,
    read: Mutex<Option<(Option<Bytes>, Instant)>>,
}

impl Activity {
    /// Announces work for replication; call it after the work is stored. If it fails, a routine listing finds the work.
    pub async fn announce(&self, store: &dyn Driver) {
        if lists_freely(store) || self.written.lock().is_some_and(|it| it.elapsed() < COVERS) {
            return;
        }
        let (began, content) = (Instant::now(), Uuid::new_v4().to_string());
        match store.put_one(&REPLICATION_ACTIVITY, content.into()).await {
            Ok(()) => *self.written.lock() = Some(began),
            Err(error) => tracing::debug!(%error, "replication: could not announce a change"),
        }
    }
}

/// Tells one reader when to list the bucket. A new watch is due at once, so a reader with work left resets its watch.
#[derive(Debug, Clone, Default)]
pub struct ActivityWatch {
    /// The content of the file, and when it was first read.
    seen: Option<(Option<Bytes>, Instant)>,
    /// The time of the last listing, if it was late enough to find all the work that `seen` announces.
    listed: Option<Instant>,
}

impl ActivityWatch {
    /// The usual interval of listings without an announcement.
    pub const ROUTINE: Duration = Duration::from_mins(15);

    /// The time by which work may be noticed later, since the site has been quiet.
    pub fn pause(&self) -> Duration {
        let quiet = self.seen.as_ref().map(|it| it.1.elapsed());
        LONGEST_PAUSE.min(quiet.unwrap_or_default() / 30)
    }

    /// Whether the caller has to list now: after an announcement, and each `routine`.
    pub async fn is_due(&mut self, file: &Activity, store: &dyn Driver, routine: Duration) -> bool {
        if lists_freely(store) {
            return true;
        }
        let (last, began) = (file.read.lock().clone(), Instant::now());
        let content = if let Some(recent) = last.filter(|it| began - it.1 < self.pause()) {
            recent.0
        } else if let Ok(content) = store.get_lenient(&REPLICATION_ACTIVITY, LIMIT).await {
            *file.read.lock() = Some((content.clone(), began));
            content
        } else {
            *self = Self::default();
            return true;
        };
        match &self.seen {
            Some((known, since)) if *known == content => {
                if self.listed.is_some_and(|it| it.elapsed() < routine) {
                    return false;
                }
                self.listed = (since.elapsed() > COVERS * 2).then(Instant::now);
            }
            _ => (self.seen, self.listed) = (Some((content, Instant::now())), None),
        }
        true
    }
}

fn lists_freely(store: &dyn Driver) -> bool {
    store.kind().is_directory()
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::MemoryDriver;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_listing_follows_each_announcement_also_one_that_writes_nothing() {
        let (store, activity) = (MemoryDriver::new(), Activity::default());
        let mut watch = ActivityWatch::default();
        let mut is_due = async || {
            watch
                .is_due(&activity, &store, ActivityWatch::ROUTINE)
                .await
        };
        for _ in 0..2 {
            activity.announce(&store).await;
            advance(LONGEST_PAUSE).await;
            assert!(is_due().await && is_due().await);
            activity.announce(&store).await;
            advance(COVERS * 10).await;
            assert!(is_due().await && !is_due().await);
        }
        advance(ActivityWatch::ROUTINE).await;
        assert!(is_due().await && !is_due().await);
    }
}
