//! How the nodes of a cluster tell each other, and operators, how much space the mirrors take. Otherwise each node would
//! store until it exceeds `maxsize` alone.
//!
//! The file of a node is a JSON object with a report for each mirror, by its prefix; that of `proxy` is empty.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::system_clock;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::space::SpaceReport;
use super::{Eviction, MirrorSpaceStatus};
use crate::node_files;
use crate::node_files::NodeFiles;
use crate::traffic::MirrorTraffic;

const FILES: &str = "/roadstead/mirror/sizes";

/// Interval between reports in a bucket, where each costs money. In this time, the mirrors may exceed their limits by what
/// the other nodes store.
const INTERVAL: Duration = Duration::from_mins(1);

/// Interval in a directory.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

/// Bytes of a file: some hundred for each mirror.
const FILE_LIMIT: usize = 1 << 20;

/// By the prefix of the mirror.
type Reports = BTreeMap<String, MirrorReport>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MirrorReport {
    #[serde(flatten)]
    space: SpaceReport,
    /// Earlier releases do not report it.
    #[serde(default, skip_serializing_if = "MirrorTraffic::is_empty")]
    traffic: MirrorTraffic,
}

impl Eviction {
    /// Exchanges reports until cancelled.
    pub async fn share_space(&self, store: &dyn Driver, cancelled: &CancellationToken) {
        if !self.is_enabled() {
            return;
        }
        let interval = if self.is_directory {
            SHORT_INTERVAL
        } else {
            INTERVAL
        };
        let (mut files, mut last) = (NodeFiles::new(FILES), Reports::new());
        while let Some(()) = cancelled.run_until_cancelled(sleep(interval)).await {
            if let Err(error) = self.exchange_reports(store, &mut files, &mut last).await {
                tracing::warn!(%error, "could not share the sizes of mirrors with other nodes");
            }
        }
    }

    async fn exchange_reports(
        &self,
        store: &dyn Driver,
        files: &mut NodeFiles,
        last: &mut Reports,
    ) -> Result<(), StoreError> {
        let others = files.others(store).await?;
        self.learn_reports(store, &others).await?;
        let reports = self.mirrors.iter().map(|mirror| {
            let prefix = mirror.prefix.as_ref().map_or("", Name::as_str);
            let space = mirror.space.report();
            let traffic = *mirror.traffic.own();
            (prefix.to_owned(), MirrorReport { space, traffic })
        });
        let own: Reports = reports.collect();
        if own != *last {
            let content = serde_json::to_vec(&own).map_err(|_impossible| StoreError::Damaged)?;
            let now = self.usage.now();
            files.replace(store, now, content.into()).await?;
            *last = own;
        }
        files.remove_replaced(store, self.usage.now(), others).await
    }

    async fn learn_reports(
        &self,
        store: &dyn Driver,
        files: &[StorePath],
    ) -> Result<(), StoreError> {
        let mut reports: BTreeMap<String, Vec<MirrorReport>> = BTreeMap::new();
        for path in files {
            let content = node_files::read(store, path, FILE_LIMIT).await?;
            // A file of a newer release may have another format.
            let report = content.and_then(|it| serde_json::from_slice::<Reports>(&it).ok());
            for (mirror, report) in report.into_iter().flatten() {
                reports.entry(mirror).or_default().push(report);
            }
        }
        for mirror in &self.mirrors {
            let prefix = mirror.prefix.as_ref().map_or("", Name::as_str);
            let others = reports.get(prefix).map_or(&[][..], Vec::as_slice);
            let spaces: Vec<SpaceReport> = others.iter().map(|it| it.space).collect();
            mirror.space.learn(&spaces);
            mirror.traffic.learn(others.iter().map(|it| it.traffic));
        }
        Ok(())
    }
}

/// The space of the mirrors in this configuration, by the reports of the nodes that serve the store.
pub async fn read_mirror_space(
    store: &dyn Driver,
    config: &Config,
) -> Result<Vec<MirrorSpaceStatus>, StoreError> {
    let eviction = Eviction::new(config, system_clock());
    let files = NodeFiles::new(FILES).others(store).await?;
    eviction.learn_reports(store, &files).await?;
    Ok(eviction.space())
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
        let node = || Eviction::new(&config, Arc::new(|| Timestamp(7).into()));
        let (one, two) = (node(), node());
        let [mut files, mut other_files] = [(); 2].map(|()| NodeFiles::new(FILES));
        one.begin_measurement();
        let measured = |images| CachedAmount { images, bytes: 50 };
        one.mirrors[0]
            .space
            .end_measurement(measured(0), Timestamp(5));
        one.stored(&name("hub/a"), 60);
        let [mut last, mut other_last] = [(); 2].map(|()| Reports::new());
        let exchanged = one.exchange_reports(&store, &mut files, &mut last);
        exchanged.await.unwrap();
        let golden = include_str!("../../tests/golden/mirror-sizes-1.json");
        assert_eq!(serde_json::to_string(&last).unwrap(), golden.trim_end());
        assert!(two.has_room(&name("hub/a"), 1));
        let exchanged = two.exchange_reports(&store, &mut other_files, &mut other_last);
        exchanged.await.unwrap();
        assert!(!two.has_room(&name("hub/a"), 1));

        one.mirrors[0]
            .space
            .end_measurement(measured(3), Timestamp(6));
        let exchanged = one.exchange_reports(&store, &mut files, &mut last);
        exchanged.await.unwrap();
        let golden = include_str!("../../tests/golden/mirror-sizes-2.json");
        assert_eq!(serde_json::to_string(&last).unwrap(), golden.trim_end());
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
            let node = Eviction::new(&config, Arc::new(|| Timestamp(7).into()));
            *node.mirrors[0].traffic.own() = traffic;
            let (mut files, mut last) = (NodeFiles::new(FILES), Reports::new());
            let exchanged = node.exchange_reports(&store, &mut files, &mut last);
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
