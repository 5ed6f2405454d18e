//! Certificates that the processes of a cluster share: one process holds the right to write a record, all adopt it.
//!
//! ```text
//! (no holder) ──Follow──▶ held in a term ──holder silent for FOLLOWS_FOR, another process follows──▶ held in the next
//! term
//!       ▲                               │ ▲ │
//!       │                               │ └─┘ Write: the next version, which every follower adopts
//!       └────────────Leave──────────────┘
//! ```
//! Documents are sealed: the machine sees neither keys nor certificates. Terms are unique, so a holder that was paused
//! and replaced cannot write any more.

mod command;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::NodeId;
use crate::hex_id::hex_id;
use crate::time::{TimeJump, Timestamp};
pub use command::{CertificateCommand, CertificateOutcome};

/// How long a process counts as a follower after its last `Follow`.
pub const FOLLOWS_FOR: Duration = Duration::from_secs(20);

/// Bytes of a document at most: a hundred names take about 20,000.
pub const MAX_DOCUMENT: usize = 128 * 1024;

/// Records at most. Processes with the same configuration share one.
pub const MAX_RECORDS: usize = 16;

/// Followers of a record at most.
pub const MAX_FOLLOWERS: usize = 1000;

/// Bytes of a status at most.
const MAX_STATUS: usize = 1024;

hex_id! {
    /// Identifies a record: the same for all processes with the same certificate configuration.
    RecordId
}

/// The public status of a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateStatus {
    /// Names of the certificate, separated by spaces.
    pub names: String,
    /// When the certificate expires; absent before the first one.
    pub not_after: Option<Timestamp>,
    /// Why the last order failed; absent after a success.
    pub failure: Option<String>,
}

/// A process that follows a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Follower {
    seen: u64,
    key: u64,
    until: Timestamp,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct CertificateRecord {
    version: u64,
    document: Vec<u8>,
    status: CertificateStatus,
    followers: BTreeMap<NodeId, Follower>,
    /// The process that may write, and its term. It remains the holder until it stops following and another process
    /// follows.
    holder: Option<(NodeId, u64)>,
    /// When a process last followed the record.
    touched: Timestamp,
}

/// All shared certificates.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRecords {
    records: BTreeMap<RecordId, CertificateRecord>,
    /// The last term or version issued, over all records: a record that was dropped and begins anew must not repeat
    /// one.
    given: u64,
}

impl CertificateRecords {
    pub(crate) fn apply(
        &mut self,
        command: CertificateCommand,
        now: Timestamp,
    ) -> CertificateOutcome {
        match command {
            CertificateCommand::Follow {
                record,
                process,
                seen,
                key,
            } => {
                let until = now.plus(FOLLOWS_FOR);
                let follower = Follower { seen, key, until };
                if !self.has_room_for(record, now) {
                    return CertificateOutcome::TooMuch;
                }
                let record = self.records.entry(record).or_default();
                record.follow(process, follower, now, &mut self.given)
            }
            CertificateCommand::Write {
                record,
                term,
                document,
                status,
            } => match self.records.get_mut(&record) {
                Some(record) => record.write(term, document, status, &mut self.given),
                None => CertificateOutcome::Fenced,
            },
            CertificateCommand::Leave { record, process } => {
                if let Some(record) = self.records.get_mut(&record) {
                    record.followers.remove(&process);
                    record.holder = record.holder.filter(|(holder, _)| *holder != process);
                }
                CertificateOutcome::Left
            }
        }
    }

    pub(crate) fn jump(&mut self, jump: TimeJump) {
        let records = self.records.values_mut();
        for follower in records.flat_map(|record| record.followers.values_mut()) {
            follower.until = jump.expiry(follower.until);
        }
    }

    /// The status of each record.
    pub fn statuses(&self) -> impl Iterator<Item = &CertificateStatus> {
        self.records.values().map(|record| &record.status)
    }

    /// The sealed document of each record that has one.
    pub fn documents(&self) -> impl Iterator<Item = (RecordId, &[u8])> {
        let all = self.records.iter();
        let all = all.map(|(id, record)| (*id, record.document.as_slice()));
        all.filter(|(_, document)| !document.is_empty())
    }

    /// Grows with each write of a document.
    pub fn version(&self) -> u64 {
        let versions = self.records.values().map(|record| record.version);
        versions.max().unwrap_or_default()
    }

    /// Whether the record exists or can be created. When all are taken, the oldest record without followers is dropped.
    fn has_room_for(&mut self, id: RecordId, now: Timestamp) -> bool {
        if self.records.contains_key(&id) || self.records.len() < MAX_RECORDS {
            return true;
        }
        let unfollowed = self
            .records
            .iter()
            .filter(|(_, record)| !record.is_followed(now));
        let oldest = unfollowed.min_by_key(|(id, record)| (record.touched, **id));
        let oldest = oldest.map(|(id, _)| *id);
        oldest.is_some_and(|oldest| self.records.remove(&oldest).is_some())
    }
}

impl CertificateRecord {
    fn is_followed(&self, now: Timestamp) -> bool {
        self.followers.values().any(|follower| now < follower.until)
    }

    fn follow(
        &mut self,
        process: NodeId,
        follower: Follower,
        now: Timestamp,
        given: &mut u64,
    ) -> CertificateOutcome {
        self.touched = now;
        self.followers.retain(|_, other| now < other.until);
        if self.followers.len() >= MAX_FOLLOWERS && !self.followers.contains_key(&process) {
            return CertificateOutcome::TooMuch;
        }
        let (seen, key) = (follower.seen, follower.key);
        self.followers.insert(process, follower);
        let is_follower = |(holder, _): (NodeId, u64)| self.followers.contains_key(&holder);
        if !self.holder.is_some_and(is_follower) {
            *given += 1;
            self.holder = Some((process, *given));
        }
        let right = self.holder.filter(|(holder, _)| *holder == process);
        let others = || {
            self.followers
                .iter()
                .filter(|(other, _)| **other != process)
        };
        let count = |is: &dyn Fn(&Follower) -> bool| {
            let counted = others().filter(|(_, other)| is(other)).count();
            u32::try_from(counted).unwrap_or(u32::MAX)
        };
        CertificateOutcome::Followed {
            version: self.version,
            term: right.map(|(_, term)| term),
            document: (seen != self.version).then(|| self.document.clone()),
            unaware: count(&|other| other.seen != self.version),
            with_other_key: count(&|other| other.key != key),
        }
    }

    fn write(
        &mut self,
        term: u64,
        document: Vec<u8>,
        status: CertificateStatus,
        given: &mut u64,
    ) -> CertificateOutcome {
        if self.holder.is_none_or(|(_, held)| held != term) {
            return CertificateOutcome::Fenced;
        }
        let status_length = status.names.len() + status.failure.as_ref().map_or(0, String::len);
        if document.len() > MAX_DOCUMENT || status_length > MAX_STATUS {
            return CertificateOutcome::TooMuch;
        }
        *given += 1;
        self.version = *given;
        self.document = document;
        self.status = status;
        CertificateOutcome::Written {
            version: self.version,
        }
    }
}

impl fmt::Debug for CertificateRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.records.iter().map(|(id, record)| (id, &record.status));
        f.debug_map().entries(status).finish()
    }
}

#[cfg(test)]
mod tests;
