//! Keeps the undo lists of release 1.1.0 and the journal in step.
//!
//! Readers take both. A list moves to the journal once its undo is over, so that it still protects its images after a return to that
//! release. If a node of 1.1.0 joins, the running undos of the journal are listed for it.

use std::collections::HashSet;
use std::time::Duration;

use roadstead_admin::{Job, NextRun, Schedule, Turn};
use roadstead_content::{Journal, JournalListing, RegistryError, hold_periods};
use roadstead_repository::{
    HoldRecords, ImageNote, ListKind, NoteKind, RemovedTagList, removed_tags,
};
use tokio::time::Instant;

use crate::Retention;

/// The interval of the look for a node of 1.1.0. Such a node leads only after all nodes that were there before it.
const INTERVAL: Duration = Duration::from_secs(15);

const MOVE_INTERVAL: Duration = Duration::from_hours(1);

/// A new node is unknown until it has announced itself, so the first turn proves nothing. After the second, all nodes list their
/// own notes.
const TURNS_BEFORE_LISTING: u32 = 2;

#[derive(Debug)]
pub struct UndoListJob {
    retention: Retention,
    /// The last turns in a row that have found a node which does not read notes.
    mixed_turns: u32,
    last_move: Instant,
}

impl UndoListJob {
    pub fn new(retention: Retention) -> Self {
        Self {
            retention,
            mixed_turns: 0,
            last_move: Instant::now(),
        }
    }
}

impl Job for UndoListJob {
    const NAME: &str = "the clean-up of undo lists";

    fn schedule(&self) -> Schedule {
        let config = self.retention.config();
        let writes_notes = config.history.undo.is_some()
            || config.retention.is_some()
            || config.replication.is_some();
        Schedule::every(writes_notes.then_some(INTERVAL))
    }

    async fn run(&mut self, _: Turn<'_>) -> NextRun {
        let backend = &self.retention.content.backend;
        if backend.is_read_only() || backend.store.health().is_degraded() {
            return Ok(Some(INTERVAL));
        }

        if backend.do_all_nodes_read_notes().await {
            self.mixed_turns = 0;
            if self.last_move.elapsed() >= MOVE_INTERVAL {
                Box::pin(self.retention.move_expired_lists()).await?;
                self.last_move = Instant::now();
            }
        } else {
            if self.mixed_turns == TURNS_BEFORE_LISTING - 1 {
                Box::pin(self.retention.list_running_undos()).await?;
            }
            self.mixed_turns = self.mixed_turns.saturating_add(1);
        }
        Ok(Some(INTERVAL))
    }

    fn stand_by(&mut self) {
        self.mixed_turns = 0;
    }

    fn failed(&mut self) {}
}

impl Retention {
    pub(crate) async fn records(&self) -> Result<HoldRecords, RegistryError> {
        Ok(Box::pin(HoldRecords::without_pulls(
            self.store(),
            hold_periods(self.config()),
        ))
        .await?)
    }

    /// The notes of all repositories whose undo has not ended.
    pub(crate) async fn running_undos(
        &self,
        records: &HoldRecords,
    ) -> Result<Vec<ImageNote>, RegistryError> {
        let journals = Box::pin(JournalListing::read(
            self.store(),
            Some(&self.content.backend.journal),
        ))
        .await?;
        Ok(journals
            .all_notes(self.store(), records, &|note| records.now < note.until)
            .await?)
    }

    pub(crate) async fn list_running_undos(&self) -> Result<(), RegistryError> {
        let records = self.records().await?;
        let key = |note: &ImageNote| {
            (
                note.repository.clone(),
                note.tag.clone(),
                note.digest.clone(),
                note.at,
            )
        };
        let listed: HashSet<_> = records.listed.values().flatten().map(key).collect();

        let mut notes = self.running_undos(&records).await?;
        notes.retain(|note| !listed.contains(&key(note)));
        Ok(RemovedTagList::write(self.store(), &notes).await?)
    }

    /// Each list reaches the journal before it is removed, and readers take the lists first.
    pub(crate) async fn move_expired_lists(&self) -> Result<(), RegistryError> {
        let store = self.store();
        let mut lists = removed_tags(store).await?;
        if lists.is_empty() {
            return Ok(());
        }
        let records = self.records().await?;

        // The lists of `history forget` end entries of the others, so they go last.
        if lists.iter().any(|list| list.kind != ListKind::Forgotten) {
            lists.retain(|list| list.kind != ListKind::Forgotten);
        }
        for list in lists {
            let mut notes = list.notes();
            records.undo.apply(&mut notes);
            if notes.iter().all(|note| note.until <= records.now) {
                // The journal has the pushes and losses of clients as entries.
                notes.retain(|note| matches!(note.kind, NoteKind::Removal | NoteKind::Forgotten));
                Journal::save_notes(store, &notes).await?;
                store.remove_if_exists(&list.path).await?;
            }
        }
        Ok(())
    }
}
