//! Reports of the space that the mirrors take, for the other nodes of a cluster and for operators. Without them, each node
//! would store until it exceeds `maxsize` alone.
//!
//! The file of a node is a JSON object with a report for each mirror, by its prefix; that of `proxy` is empty.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_commands::{MirrorSpaceStatus, MirrorTraffic};
use roadstead_config::Config;
use roadstead_repository::{Departed, NodeFiles};
use roadstead_storage_driver::layout::own::MIRROR_SIZES;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::system_clock;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::space::SpaceReport;
use super::{Evictor, MirrorCaches};

/// Interval between reports in a bucket, where each costs money. In this time, the mirrors may exceed their limits by what
/// the other nodes store.
const INTERVAL: Duration = Duration::from_mins(1);

/// Interval in a directory.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

/// A file has some hundred bytes for each mirror.
const FILES: NodeFiles = NodeFiles {
    directory: MIRROR_SIZES,
    limit: 1 << 20,
};

/// By the prefix of the mirror.
type Reports = BTreeMap<String, MirrorReport>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MirrorReport {
    #[serde(flatten)]
    space: SpaceReport,
    /// Absent from files from before 1.0.0.
    #[serde(default, skip_serializing_if = "MirrorTraffic::is_empty")]
    traffic: MirrorTraffic,
}

/// The file of this process, and its content.
#[derive(Default)]
struct OwnReports {
    file: Option<StorePath>,
    reports: Reports,
    /// The files of the others that were read last. A changed report has a new name.
    others: Option<Vec<StorePath>>,
}

impl Evictor {
    /// In a cluster, exchanges reports until cancelled.
    pub(super) async fn share_space(&self, cancelled: &CancellationToken) {
        let backend = &self.content.backend;
        if backend.lease.is_single_registry() {
            return;
        }
        let interval = if self.is_directory() {
            SHORT_INTERVAL
        } else {
            INTERVAL
        };
        let (mut own, mut exchanged) = (OwnReports::default(), Instant::now());
        let mut checked = exchanged;
        while let Some(()) = cancelled.run_until_cancelled(sleep(SHORT_INTERVAL)).await {
            // A node that has not joined yet may not write to the storage.
            if backend.lease.last_renewal().is_none() || checked.elapsed() < interval {
                continue;
            }
            checked = Instant::now();
            // A node that stores nothing needs no sizes, unless it evicts and another has replaced its report.
            let others = own.others.as_deref().unwrap_or_default();
            if backend.wakeup().may_skip_check(exchanged)
                && !self.caches.has_new_traffic(&own.reports)
                && (backend.wakeup().may_leave_to_leader(exchanged)
                    || backend.store.settle(others).await.is_ok())
            {
                continue;
            }
            exchanged = Instant::now();
            if let Err(error) = self
                .caches
                .exchange_reports(&*backend.store, &mut own)
                .await
            {
                tracing::warn!(%error, "could not share the sizes of mirrors with other nodes");
            }
        }
    }
}

impl MirrorCaches {
    fn has_new_traffic(&self, reported: &Reports) -> bool {
        self.mirrors.iter().any(|mirror| {
            let report = reported.get(&mirror.prefix);
            report.is_none_or(|report| report.traffic != *mirror.traffic.own())
        })
    }

    async fn exchange_reports(
        &self,
        store: &dyn Driver,
        own: &mut OwnReports,
    ) -> Result<(), StoreError> {
        let mut others = store.list_paths(&MIRROR_SIZES).await?;
        others.retain(|file| own.file.as_ref() != Some(file));
        if own.others.as_ref() != Some(&others) {
            self.merge_reports(store, &others).await?;
            own.others = Some(others.clone());
        }
        let reports = self.mirrors.iter().map(|mirror| {
            let space = mirror.space.report();
            let traffic = *mirror.traffic.own();
            (mirror.prefix.clone(), MirrorReport { space, traffic })
        });
        let reports: Reports = reports.collect();
        if reports != own.reports {
            let name = NodeFiles::timed_name(self.now());
            let content = serde_json::to_vec(&reports).unwrap_or_default();
            let file = FILES.publish(store, &name, content).await?;
            if let Some(former) = own.file.replace(file) {
                store.remove_if_exists(&former).await?;
            }
            own.reports = reports;
        }
        let Some(file) = &own.file else { return Ok(()) };
        let departed = Departed::MergedInto(file, self.now());
        departed.remove(store, &others).await
    }

    async fn merge_reports(
        &self,
        store: &dyn Driver,
        files: &[StorePath],
    ) -> Result<(), StoreError> {
        let mut reports: BTreeMap<String, Vec<MirrorReport>> = BTreeMap::new();
        // A file of a newer release may have another format.
        let decode = |content: &[u8]| serde_json::from_slice(content).ok();
        let read = FILES.read::<Reports>(store, files, decode).await?;
        for (mirror, report) in read.into_values().flatten().flatten() {
            reports.entry(mirror).or_default().push(report);
        }
        for mirror in &self.mirrors {
            let others = reports.get(&mirror.prefix).map_or(&[][..], Vec::as_slice);
            let spaces: Vec<SpaceReport> = others.iter().map(|it| it.space).collect();
            mirror.space.merge_reports(&spaces);
            mirror
                .traffic
                .merge_reports(others.iter().map(|it| it.traffic));
        }
        Ok(())
    }
}

/// The space of the mirrors in this configuration, by the reports of the nodes that serve the store.
pub async fn read_mirror_space(
    store: &dyn Driver,
    config: &Config,
) -> Result<Vec<MirrorSpaceStatus>, StoreError> {
    let caches = MirrorCaches::new(config, system_clock());
    let files = store.list_paths(&MIRROR_SIZES).await?;
    caches.merge_reports(store, &files).await?;
    Ok(caches.space())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use roadstead_metadata_client::Timestamp;
    use roadstead_storage_driver::MemoryDriver;

    use super::*;
    use crate::eviction::CachedAmount;
    use crate::eviction::tests::{config, name};
    use roadstead_content::BlobObserver as _;

    #[tokio::test]
    async fn reports_have_a_frozen_format_and_reach_the_other_nodes() {
        let (store, config) = (MemoryDriver::new(), config(None, Some(100)));
        let node = || MirrorCaches::new(&config, Arc::new(|| Timestamp(7).into()));
        let (one, two) = (node(), node());
        one.mirrors[0].space.begin_measurement();
        let measured = |images| CachedAmount { images, bytes: 50 };
        one.mirrors[0]
            .space
            .end_measurement(measured(0), Timestamp(5));
        one.stored(&name("hub/a"), 60);
        let [mut last, mut other_last] = [(); 2].map(|()| OwnReports::default());
        let exchanged = one.exchange_reports(&store, &mut last);
        exchanged.await.unwrap();
        let golden = include_str!("../../tests/golden/mirror-sizes-1.json");
        assert_eq!(
            serde_json::to_string(&last.reports).unwrap(),
            golden.trim_end()
        );
        assert!(two.mirrors[0].space.has_room(1));
        let exchanged = two.exchange_reports(&store, &mut other_last);
        exchanged.await.unwrap();
        assert!(!two.mirrors[0].space.has_room(1));

        one.mirrors[0]
            .space
            .end_measurement(measured(3), Timestamp(6));
        let exchanged = one.exchange_reports(&store, &mut last);
        exchanged.await.unwrap();
        let golden = include_str!("../../tests/golden/mirror-sizes-2.json");
        assert_eq!(
            serde_json::to_string(&last.reports).unwrap(),
            golden.trim_end()
        );
        let read = read_mirror_space(&store, &config).await.unwrap();
        assert_eq!(read, one.space());
        assert_eq!((read[0].images, read[0].limit), (3, Some(100)));
    }

    #[tokio::test]
    async fn the_traffic_of_all_nodes_is_added_and_the_newest_rate_limit_counts() {
        let (store, config) = (MemoryDriver::new(), config(None, Some(100)));
        let golden = include_str!("../../tests/golden/mirror-sizes-3.json");
        let reports: Reports = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&reports).unwrap(), golden.trim_end());
        let newer = reports["hub"].traffic;
        let older = MirrorTraffic {
            pulls_remaining: Some(3),
            pulls_remaining_at: 5,
            ..newer
        };
        for traffic in [newer, older, MirrorTraffic::default()] {
            let node = MirrorCaches::new(&config, Arc::new(|| Timestamp(7).into()));
            *node.mirrors[0].traffic.own() = traffic;
            let mut last = OwnReports::default();
            let exchanged = node.exchange_reports(&store, &mut last);
            exchanged.await.unwrap();
        }
        let expected = MirrorTraffic {
            hits: 10,
            misses: 4,
            served_bytes: 1400,
            fetched_bytes: 400,
            upstream_errors: 2,
            ..newer
        };
        let read = read_mirror_space(&store, &config).await.unwrap();
        assert_eq!(read[0].traffic, expected);
    }
}
