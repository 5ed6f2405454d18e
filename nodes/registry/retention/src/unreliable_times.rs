//! Unreliable push times, and the record of those that an operator has confirmed, in `/roadstead/retention/doubts`.
//!
//! A time in the future is recorded when it is first seen, so that it does not look like a real push once it has
//! passed.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::{StoreCopy, read_revisions};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use roadstead_tag_rules::{TaggedImage, UnreliableCause, UnreliableTime, find_unreliable_times};
use serde::{Deserialize, Serialize};

const LIMIT: usize = 64 << 20;
const RECORD: JsonRecord<UnreliableRecord> = JsonRecord::new(own::RETENTION_DOUBTS, LIMIT);

/// The rest of a millisecond.
const REST: Duration = Duration::from_nanos(999_999);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedSpan {
    from: Timestamp,
    to: Timestamp,
    confirmed: bool,
}

/// The stored record. If two nodes write it at the same time, a repository may need its confirmation again.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnreliableRecord(BTreeMap<String, Vec<RecordedSpan>>);

/// The unreliable times that concern tags of a repository.
#[derive(Debug, Default)]
pub(crate) struct UnreliableTimes {
    confirmed: Vec<UnreliableTime>,
    /// Without those of a few parallel pushes, which need no confirmation.
    pub(crate) open: Vec<UnreliableTime>,
}

impl UnreliableTimes {
    pub(crate) fn is_confirmed(&self, image: &TaggedImage) -> bool {
        self.confirmed.iter().any(|times| times.contains(image))
    }
}

fn span(from: Timestamp, to: Timestamp, cause: UnreliableCause) -> UnreliableTime {
    let (from, to) = (from.into(), SystemTime::from(to) + REST);
    UnreliableTime { from, to, cause }
}

impl UnreliableRecord {
    /// Malformed content counts as absent: then the unreliable times are found again, and runs wait.
    pub(crate) async fn load(store: &dyn Driver) -> Result<Self, StoreError> {
        let content = store.get_optional(&RECORD.path, LIMIT).await?;
        Ok(serde_json::from_slice(&content.unwrap_or_default()).unwrap_or_default())
    }

    pub(crate) async fn save(&self, store: &dyn Driver) -> Result<(), StoreError> {
        RECORD.save(store, self).await
    }

    /// Replaces the unreliable times of a repository. With `confirm`, they all count as confirmed by an operator.
    pub(crate) fn set(&mut self, name: &Name, unreliable: &UnreliableTimes, confirm: bool) {
        let open = unreliable.open.iter();
        let open = open.filter(|it| confirm || it.cause == UnreliableCause::Future);
        let all = unreliable.confirmed.iter().map(|it| (it, true));
        let all = all.chain(open.map(|it| (it, confirm)));
        let recorded = all.map(|(times, confirmed)| RecordedSpan {
            from: times.from.into(),
            to: times.to.into(),
            confirmed,
        });
        let recorded: Vec<RecordedSpan> = recorded.collect();
        if recorded.is_empty() {
            self.0.remove(name.as_str());
        } else {
            self.0.insert(name.to_string(), recorded);
        }
    }

    /// Finds the tags with unreliable push times, and marks them so that their order decides no removal.
    pub(crate) async fn apply(
        &self,
        store: &dyn Driver,
        (name, images): (&Name, &mut [TaggedImage]),
        copy: StoreCopy,
        now: SystemTime,
    ) -> Result<UnreliableTimes, StoreError> {
        let mut unreliable = UnreliableTimes::default();
        let concerns = |times: &UnreliableTime, images: &[TaggedImage]| {
            images.iter().any(|image| times.contains(image))
        };
        for recorded in self.0.get(name.as_str()).into_iter().flatten() {
            let times = span(recorded.from, recorded.to, UnreliableCause::Future);
            match (concerns(&times, images), recorded.confirmed) {
                (true, true) => unreliable.confirmed.push(times),
                (true, false) => unreliable.open.push(times),
                (false, _) => continue,
            }
            times.apply(images);
        }
        let links = read_revisions(store, name).await?.into_iter();
        let links: Vec<_> = links.filter_map(|it| Some((it.0, it.1?))).collect();
        let mut found = find_unreliable_times(images, &links, now);
        let copied = span(copy.from, copy.to, UnreliableCause::Copied);
        let is_new = |it: &TaggedImage| copied.contains(it) && !unreliable.is_confirmed(it);
        if images.iter().any(is_new) {
            found.push(copied);
        }
        for times in found {
            times.apply(images);
            if times.cause != UnreliableCause::Parallel {
                unreliable.open.push(times);
            }
        }
        Ok(unreliable)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Digest};
    use roadstead_storage_driver::MemoryDriver;
    use roadstead_tag_rules::PushTime;

    use super::*;
    use crate::tests::name;

    #[tokio::test]
    async fn a_time_in_the_future_stays_unreliable_when_it_has_come() {
        let (store, dated) = (MemoryDriver::new(), Timestamp(1_800_000_000_000));
        let (name, day) = (name(), Duration::from_hours(24));
        for now in [dated.minus(day), dated.plus(day)] {
            let (tag, digest) = ("v1".parse().unwrap(), Digest::of(Algorithm::Sha256, b""));
            let mut images = [TaggedImage::new(tag, digest, Some(dated.into()))];
            let mut record = UnreliableRecord::load(&store).await.unwrap();
            let applied = record.apply(
                &store,
                (&name, &mut images),
                StoreCopy::default(),
                now.into(),
            );
            let unreliable = applied.await.unwrap();
            assert!(matches!(images[0].time, PushTime::Before(_)));
            record.set(&name, &unreliable, false);
            record.save(&store).await.unwrap();
            let golden = include_str!("../tests/golden/retention-doubts-1.json");
            assert_eq!(serde_json::to_string(&record).unwrap(), golden.trim_end());
        }
    }
}
