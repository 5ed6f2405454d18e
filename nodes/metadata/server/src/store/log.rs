//! openraft's log interface: reads from memory, writes through the writer thread.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::MemberStoreState;
use super::disk::VOTE;
use super::writer::{Completion, LogWrite};
use crate::types::{LogId, RaftEntry, TypeConfig, Vote, encode};

/// Bytes of entries in one message, unless a single entry has more. Each message has one heartbeat, in which
/// 8 Mbit/s transfer this much.
const MESSAGE_BYTES: u64 = 256 << 10;

#[derive(Debug, Clone)]
pub(crate) struct LogStore(pub(super) Arc<MemberStoreState>);

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<RaftEntry>> {
        let log = self.0.log.read();
        let entries = log.entries.range(range);
        Ok(entries.map(|(_, (entry, _))| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.log.read().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        let log = self.0.log.read();
        let mut bytes = 0;
        let fits = |(_, (entry, length)): (&u64, &(RaftEntry, u64))| {
            bytes += length;
            (bytes <= MESSAGE_BYTES || bytes == *length).then(|| entry.clone())
        };
        Ok(log.entries.range(start..end).map_while(fits).collect())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.0.log.read();
        let last = log.entries.last_key_value();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: last.map(|(_, (entry, _))| entry.log_id).or(log.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = encode(vote).map_err(io::Error::other)?;
        let task = LogWrite::Set(vec![(VOTE, bytes)]);
        self.0.writer.write(task).await?;
        self.0.log.write().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        {
            let mut log = self.0.log.write();
            for entry in entries {
                let index = entry.log_id.index;
                let bytes = encode(&entry).map_err(io::Error::other)?;
                log.since_snapshot += bytes.len() as u64;
                log.entries.insert(index, (entry, bytes.len() as u64));
                encoded.push((index, bytes));
            }
        }
        let writer = &self.0.writer;
        writer.submit(LogWrite::Append(encoded), Some(Completion::Raft(callback)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        drop(self.0.log.write().entries.split_off(&from));
        self.0.writer.write(LogWrite::Truncate(from)).await
    }

    /// Not awaited. openraft calls this only after a snapshot that covers `log_id` is saved, also one from the leader, and
    /// later appends are written after this. A crash before the write leaves the old log, which may end before the snapshot;
    /// openraft then purges it at the start.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let id = encode(&log_id).map_err(io::Error::other)?;
        let mut log = self.0.log.write();
        log.purged = Some(log_id);
        log.entries = log.entries.split_off(&(log_id.index + 1));
        drop(log);
        self.0
            .writer
            .submit(LogWrite::Purge(log_id.index, id), None);
        Ok(())
    }
}
