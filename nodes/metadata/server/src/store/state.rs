//! openraft's state machine interface: applies entries, takes and installs snapshots.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use roadstead_machine::Machine;

use super::disk::{SNAPSHOT_META, SNAPSHOT_STATE};
use super::writer::LogWrite;
use super::{MemberStoreState, StoredState, aside};
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{
    EntryOutcomes, GroupMembership, LogId, LogPayload, RaftEntry, Snapshot, SnapshotMeta,
    TypeConfig, encode,
};

#[derive(Debug, Clone)]
pub(crate) struct StateStore(pub(super) Arc<MemberStoreState>);

/// A copy of the state for a snapshot, while new entries are applied.
#[derive(Debug)]
pub(crate) struct SnapshotSource {
    shared: Arc<MemberStoreState>,
    machine: Machine,
    meta: SnapshotMeta,
}

impl StoredState {
    pub(super) fn apply(&mut self, entry: RaftEntry) -> EntryOutcomes {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => EntryOutcomes::default(),
            EntryPayload::Membership(membership) => {
                self.membership = GroupMembership::new(Some(entry.log_id), membership);
                EntryOutcomes::default()
            }
            EntryPayload::Normal(LogPayload::Import(bytes)) => {
                // All members decode the same bytes with the same result.
                match Machine::decode(&bytes) {
                    Ok(imported) if self.machine == Machine::default() => {
                        self.machine = imported;
                        EntryOutcomes::default()
                    }
                    _ => EntryOutcomes(vec![None]),
                }
            }
            EntryPayload::Normal(LogPayload::Commands(commands)) => {
                let apply = |command: crate::types::BatchedCommand| {
                    let in_time = self.machine.is_in_time(command.entry.at, command.until);
                    #[cfg(test)]
                    let in_time = in_time || is(Mutant::IgnoresDeadlines);
                    in_time.then(|| self.machine.apply(command.entry))
                };
                EntryOutcomes(commands.into_iter().map(apply).collect())
            }
        }
    }
}

impl StateStore {
    /// Readers see the entry's effect before its proposer gets the outcomes.
    pub(super) fn apply_entry(&self, entry: RaftEntry) -> EntryOutcomes {
        let mut state = self.0.state.write();
        #[cfg(test)]
        let applied = entry.clone();
        let outcomes = state.apply(entry);
        #[cfg(test)]
        crate::simulation::applied(&applied, &outcomes, &state.machine);
        drop(state);
        self.0.signal_changes();
        outcomes
    }
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotSource;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, GroupMembership)> {
        let state = self.0.state.read();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, proposer)) = entries.try_next().await? {
            let outcomes = self.apply_entry(entry);
            if let Some(proposer) = proposer {
                proposer.send(outcomes);
            }
        }
        self.0.check_length();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotSource {
        let state = self.0.state.read();
        SnapshotSource {
            machine: state.machine.clone(),
            meta: SnapshotMeta {
                last_log_id: state.applied,
                last_membership: state.membership.clone(),
            },
            shared: Arc::clone(&self.0),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let machine = Machine::decode(&snapshot).map_err(io::Error::other)?;
        save(&self.0, meta, snapshot).await?;
        let mut state = self.0.state.write();
        state.machine = machine;
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        drop(state);
        self.0.signal_changes();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let disk = Arc::clone(&self.0.disk);
        let read = aside(move || disk.snapshot()).await?;
        Ok(read.map_err(io::Error::other)?.map(|snapshot| Snapshot {
            meta: snapshot.meta,
            snapshot: snapshot.state,
        }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotSource {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let machine = std::mem::take(&mut self.machine);
        let encoded = aside(move || machine.encode()).await?;
        let state = encoded.map_err(io::Error::other)?;
        save(&self.shared, &self.meta, state.clone()).await?;
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: state,
        })
    }
}

async fn save(shared: &MemberStoreState, meta: &SnapshotMeta, state: Vec<u8>) -> io::Result<()> {
    let bytes = state.len();
    let encoded = encode(meta).map_err(io::Error::other)?;
    let task = LogWrite::Set(vec![(SNAPSHOT_META, encoded), (SNAPSHOT_STATE, state)]);
    shared.writer.write(task).await?;
    shared.snapshot_taken(bytes);
    Ok(())
}
