//! The periods of undo: those of the settings, and the last ones that a server has had.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};

use crate::hold_period::{HoldPeriod, HoldPeriods};
use crate::notes::{ImageNote, NoteKind};
use crate::pull_times::has_had_retention;
use crate::store_clock::store_time;

const RECORD: JsonRecord<StartedPeriods> = JsonRecord::new(own::UNDO_PERIODS, 4096);

/// The least time for which a tag that vanished without a deletion keeps its image: enough to mount a disk, or to repeat a restore.
pub(crate) const VANISHED_KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// Each loss is stored with the period of its time. If a server then starts with a longer one, this record keeps that promise,
/// even if the setting is missing later.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StartedPeriods {
    history: StartedPeriod,
    retention: StartedPeriod,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StartedPeriod {
    period: Duration,
    at: Timestamp,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct UndoPeriod {
    configured: HoldPeriod,
    started: StartedPeriod,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct UndoPeriods {
    /// For the changes of clients.
    pub history: UndoPeriod,
    /// For the removals of retention and replication.
    pub retention: UndoPeriod,
}

impl UndoPeriod {
    /// The end of an undo that began at `began`, and was stored with the end `stored`.
    pub fn end(self, began: Timestamp, mut stored: Timestamp) -> Timestamp {
        if began <= self.started.at {
            stored = stored.max(began.plus(self.started.period));
        }
        self.configured.end(began, stored)
    }

    /// The period for a loss that is noticed now. A cron job's file may lack the server's setting.
    pub fn present(self) -> Duration {
        self.configured.duration().unwrap_or(self.started.period)
    }
}

impl UndoPeriods {
    pub async fn read(store: &dyn Driver, periods: &HoldPeriods) -> Result<Self, StoreError> {
        let mut periods = periods.clone();

        // Without `retention`, a written `history.undo` also decides for the tags that replication has replaced. That is safe
        // only if the storage has never had that section: its notes look the same, and may have a longer period.
        if let (HoldPeriod::AtLeast(_), HoldPeriod::Written(_)) = (periods.undo, periods.history)
            && !has_had_retention(store).await?
        {
            periods.undo = periods.history;
        }

        let started = RECORD.load_lenient(store).await?.unwrap_or_default();
        Ok(Self {
            history: UndoPeriod {
                configured: periods.history,
                started: started.history,
            },
            retention: UndoPeriod {
                configured: periods.undo,
                started: started.retention,
            },
        })
    }

    /// Stores the written periods of a starting server.
    pub async fn record_start(store: &dyn Driver, periods: &HoldPeriods) -> Result<(), StoreError> {
        if ![periods.history, periods.undo]
            .iter()
            .any(|period| matches!(period, HoldPeriod::Written(_)))
        {
            return Ok(());
        }

        let present = Self::read(store, periods).await?;
        let at = store_time(store).await?.into();
        let started = |undo: UndoPeriod| match undo.configured {
            HoldPeriod::Written(period) => StartedPeriod { period, at },
            HoldPeriod::Stored | HoldPeriod::AtLeast(_) => undo.started,
        };
        let record = StartedPeriods {
            history: started(present.history),
            retention: started(present.retention),
        };
        RECORD.save(store, &record).await
    }

    /// Gives the notes of one repository the ends that apply now: 0 after `history forget`.
    pub fn apply(self, notes: &mut [ImageNote]) {
        notes.sort_unstable();
        let ending = notes.iter().filter(|note| note.kind.ends_undo());
        let ended: HashMap<_, _> = ending.map(|note| (note.digest.clone(), note.at)).collect();

        for note in notes {
            note.until = match note.kind {
                _ if ended.get(&note.digest) >= Some(&note.pushed.min(note.at)) => Timestamp(0),
                NoteKind::Loss | NoteKind::Push => self.history.end(note.since, note.until),
                NoteKind::MissingTag => {
                    let promised = note.until.min(note.since.plus(VANISHED_KEPT_FOR));
                    self.history.end(note.since, note.until).max(promised)
                }
                NoteKind::Removal => self.retention.end(note.since, note.until),
                NoteKind::DeletedIndex
                | NoteKind::Forgotten
                | NoteKind::GivenUp
                | NoteKind::Collected => Timestamp(0),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stored_period_covers_the_losses_from_before_its_start() {
        let store: &dyn Driver = &roadstead_storage_driver::MemoryDriver::new();
        let golden = include_str!("../tests/golden/undo-periods-1.json");
        store
            .put_one(&own::UNDO_PERIODS, golden.into())
            .await
            .unwrap();

        let undo = UndoPeriods::read(store, &HoldPeriods::default())
            .await
            .unwrap()
            .history;
        assert_eq!(
            undo.end(Timestamp(1000), Timestamp(1001)),
            Timestamp(61_000)
        );
        assert_eq!(undo.end(Timestamp(3000), Timestamp(3001)), Timestamp(3001));
    }
}
