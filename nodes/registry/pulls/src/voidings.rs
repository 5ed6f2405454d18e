//! Tells which pulls by digest are mere repetitions, and can wait for their save.
//!
//! A *voiding* makes saved pulls worthless: `history forget`, the deletion of an index and, without `retention`, the loss of a tag.
//! The process that causes one gives a file a new content. The others read that file, but only while they hold repetitions back.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_repository::{ManifestKey, PullTimes};
use roadstead_storage_driver::layout::own::VOIDED_PULLS;
use roadstead_storage_driver::{Driver, StoreError};
use tokio::time::Instant;
use uuid::Uuid;

/// A voiding is announced within this time, so a process reads the file for as long after a pull.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(5);

/// The largest file that is read, in bytes.
const LIMIT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Voidings(Mutex<KnownVoidings>);

#[derive(Debug, Default)]
struct KnownVoidings {
    /// When this process last caused a voiding, or learned of one.
    last: Option<Instant>,
    /// The manifests of which this process has saved a later pull by digest.
    saved_since: HashSet<ManifestKey>,
    /// The last voiding of this process, until the file shows it.
    unannounced: Option<Instant>,
    /// The content of the file, and when it was read.
    content: Option<Bytes>,
    read: Option<Instant>,
}

impl KnownVoidings {
    fn forget_saved(&mut self) {
        self.last = Some(Instant::now());
        self.saved_since.clear();
    }
}

impl Voidings {
    /// Records a voiding that this process has caused.
    pub(super) fn add(&self) {
        let mut known = self.0.lock();
        known.forget_saved();
        known.unannounced = known.last;
    }

    /// Whether the store has a pull of this manifest that is later than all known voidings.
    pub(super) fn is_repetition(&self, key: ManifestKey) -> bool {
        self.0.lock().saved_since.contains(&key)
    }

    /// Records pulls by digest that the store has now.
    pub(super) fn add_saved(&self, pulls: impl Iterator<Item = (ManifestKey, Instant)>) {
        let mut known = self.0.lock();
        if known.saved_since.len() >= PullTimes::LIMIT {
            known.saved_since.clear();
        }

        let last = known.last;
        let later = pulls.filter(|(_, pulled)| Some(*pulled) > last);
        known.saved_since.extend(later.map(|(key, _)| key));
    }

    /// Tells the other processes of the voidings of this one, if there are new ones.
    pub(super) async fn announce(&self, store: &dyn Driver) -> Result<(), StoreError> {
        let Some(announced) = self.0.lock().unannounced else {
            return Ok(());
        };

        let content = Uuid::new_v4().to_string();
        store.put_one(&VOIDED_PULLS, content.into()).await?;
        self.0.lock().unannounced.take_if(|last| *last == announced);
        Ok(())
    }

    /// Learns of the voidings of other processes that may have come before this pull.
    pub(super) async fn watch(&self, store: &dyn Driver, pulled: Instant) {
        if self.0.lock().read > Some(pulled + ANNOUNCED_WITHIN) {
            return;
        }

        let began = Instant::now();
        let content = store.get_lenient(&VOIDED_PULLS, LIMIT).await;

        let mut known = self.0.lock();
        known.read = Some(began);
        match content {
            Ok(content) if content == known.content => {}
            Ok(content) => {
                known.content = content;
                known.forget_saved();
            }
            // An unreadable file may hide a voiding.
            Err(_unreadable) => known.forget_saved(),
        }
    }
}
