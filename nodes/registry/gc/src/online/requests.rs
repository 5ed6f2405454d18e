//! Requested collections. The leading node has them in memory, and saves them for the next one:
//!
//! ```text
//! /roadstead/collection    a `RequestRecord` in JSON
//! ```

use std::collections::{BTreeMap, BTreeSet};

use roadstead_admin::{AdminReply, StopReason, is_posted};
use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::layout::own::COLLECTION;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

/// The largest record, in bytes. An object takes 21 bytes, so this is enough for twelve million.
const LIMIT: usize = 256 << 20;
const RECORD: JsonRecord<RequestRecord> = JsonRecord::new(COLLECTION, LIMIT);

/// Limits the open requests, since each has its scope in memory. Enough for a daily request, which takes up to two days by default.
const OPEN_REQUESTS: usize = 8;

pub(super) type ResultSender = oneshot::Sender<Result<(), StopReason>>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "options, which other releases read by name"
)]
pub(super) struct CollectRequest {
    /// The id of its command in the mailbox, until that command has its result.
    pub(super) id: Option<Uuid>,
    pub(super) at: Timestamp,
    pub(super) untagged: bool,
    /// `--now`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) now: bool,
    /// Waits only for seconds, like `now`, but keeps young content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) skips_window: bool,
    /// Keys of the objects that are left to remove. `None` until the store has been surveyed.
    pub(super) scope: Option<BTreeSet<u64>>,
    /// This process has accepted the request, and it waits for no run yet. A failure ends such a request; others are retried.
    #[serde(skip)]
    pub(super) is_new: bool,
    #[serde(skip)]
    pub(super) output: Option<mpsc::WeakUnboundedSender<AdminReply>>,
    #[serde(skip)]
    pub(super) result: Option<ResultSender>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RequestRecord {
    pub(super) open: Vec<CollectRequest>,
    /// The version of the last run, and the keys of its objects.
    pub(super) condemned: Option<(u64, BTreeSet<u64>)>,
    /// Commands of the mailbox that have ended, with their errors: the next leader may read them again.
    pub(super) answered: BTreeMap<Uuid, Option<String>>,
    /// The term for which this node has loaded the record.
    #[serde(skip)]
    pub(super) term: Option<u64>,
    #[serde(skip)]
    pub(super) is_unsaved: bool,
}

impl CollectRequest {
    pub(super) fn is_immediate(&self) -> bool {
        self.now || self.skips_window
    }
}

impl RequestRecord {
    pub(super) async fn load(store: &dyn Driver, term: u64) -> Result<Self, StoreError> {
        let mut record = RECORD.load_lenient(store).await?.unwrap_or_default();
        for request in std::mem::take(&mut record.open) {
            match request.id {
                // Drop a request whose command has left the mailbox: the record is out of date, as after a full storage refused it.
                Some(id) if !is_posted(store, id).await? => {}
                _ => record.open.push(request),
            }
        }

        record.term = Some(term);
        Ok(record)
    }

    /// Saves the record. If that fails and no request has begun, removes the stored record instead, so that the next
    /// leader does not act on outdated requests.
    pub(super) async fn save(&mut self, store: &dyn Driver) -> Result<(), StoreError> {
        if self.open.is_empty() {
            self.condemned = None;
        }
        let saved = if self.open.is_empty() && self.answered.is_empty() {
            store.remove_if_exists(&COLLECTION).await
        } else {
            RECORD.save(store, self).await
        };

        let was_unsaved = std::mem::replace(&mut self.is_unsaved, saved.is_err());
        let Err(error) = saved else { return Ok(()) };
        if !was_unsaved && !self.open.is_empty() {
            tracing::warn!(%error, "garbage collection: could not save the request; it goes on, but repeat it after a restart");
        }

        if self.open.iter().all(|request| request.is_new) {
            return store.remove_if_exists(&COLLECTION).await;
        }
        Err(error)
    }

    fn keys(&self) -> impl Iterator<Item = u64> {
        self.open
            .iter()
            .filter_map(|request| request.scope.as_ref())
            .flatten()
            .copied()
    }

    /// The objects for the run after `version`. An object is condemned once: otherwise a client that keeps pulling it
    /// would prolong the collection for ever. A run that was lost with the metadata log does not count.
    pub(super) fn next_scope(&mut self, version: u64) -> Option<BTreeSet<u64>> {
        if let Some((run_version, keys)) = self.condemned.take()
            && run_version <= version
        {
            for request in &mut self.open {
                if let Some(scope) = &mut request.scope {
                    scope.retain(|key| !keys.contains(key));
                }
            }
        }

        self.scope()
    }

    /// Adds a request. At the limit, it replaces the last request with equal options that no command waits for.
    pub(super) fn add(&mut self, new: CollectRequest) -> Result<(), StopReason> {
        if self.open.len() >= OPEN_REQUESTS {
            let is_covered = |request: &CollectRequest| {
                request.id.is_none()
                    && request.result.is_none()
                    && request.untagged == new.untagged
                    && request.now == new.now
                    && request.skips_window == new.skips_window
            };

            if let Some(position) = self.open.iter().rposition(is_covered) {
                self.open.remove(position);
            } else if !new.is_immediate() {
                return Err(StopReason::Other(
                    "another collection is already waiting".to_owned(),
                ));
            }
        }

        self.open.push(new);
        Ok(())
    }

    /// The objects that the open requests cover.
    pub(super) fn scope(&self) -> Option<BTreeSet<u64>> {
        if self.open.is_empty() {
            return None;
        }
        Some(self.keys().collect())
    }

    /// Ends the selected requests. Returns the senders of their results.
    pub(super) fn end(
        &mut self,
        error: Option<&StopReason>,
        is_selected: impl Fn(&CollectRequest) -> bool,
    ) -> Vec<ResultSender> {
        let results = self.answer(error, &is_selected);
        self.open.retain(|request| !is_selected(request));
        results
    }

    /// Answers the commands of the selected requests, but leaves the requests open.
    pub(super) fn answer(
        &mut self,
        error: Option<&StopReason>,
        is_selected: impl Fn(&CollectRequest) -> bool,
    ) -> Vec<ResultSender> {
        let mut results = Vec::new();
        for request in self.open.iter_mut().filter(|request| is_selected(request)) {
            let error = error.map(ToString::to_string);
            if let Some(id) = request.id.take() {
                self.answered.insert(id, error);
            }
            results.extend(request.result.take());
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use crate::object_key;
    use roadstead_metadata_client::GcObject;
    use roadstead_oci::{Algorithm, Digest};

    use super::*;

    const GOLDEN: &str = include_str!("../../tests/golden/collection-1.json");

    #[test]
    fn frequent_and_immediate_requests_are_taken() {
        let golden = include_str!("../../tests/golden/collection-2.json");
        let mut record: RequestRecord = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden.trim_end());
        let request = |untagged, now| CollectRequest {
            untagged,
            now,
            ..CollectRequest::default()
        };
        for _ in 0..20 {
            record.add(request(false, false)).unwrap();
        }
        assert_eq!(record.open.len(), OPEN_REQUESTS);
        record.add(request(true, false)).unwrap_err();
        record.add(request(true, true)).unwrap();
    }

    #[test]
    fn the_record_and_its_keys_are_frozen() {
        let mut record: RequestRecord = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN.trim_end());
        let (name, digest) = (
            || "a/b".parse().unwrap(),
            || Digest::of(Algorithm::Sha256, b""),
        );
        let objects = [
            GcObject::Revision {
                repository: name(),
                digest: digest(),
            },
            GcObject::Layer {
                repository: name(),
                digest: digest(),
            },
            GcObject::Data { digest: digest() },
        ];
        let keys = objects.map(|it| object_key(&it, Some(Timestamp(1000).into())));
        assert_eq!(record.next_scope(0), Some(keys.into()));
    }

    #[test]
    fn an_object_is_condemned_again_only_if_its_run_was_lost() {
        for (version, left) in [(0, 3), (7, 2), (8, 2)] {
            let mut record: RequestRecord = serde_json::from_str(GOLDEN).unwrap();
            assert_eq!(record.next_scope(version).unwrap().len(), left);
        }
    }
}
