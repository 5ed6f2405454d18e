//! A node announces its state to the members: for Status, and so that gateways find it while it has no lease.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use roadstead_metadata_client::{AnnounceRequest, RemoteMetadata, Timestamp};
use roadstead_repository::{Departed, NodeFiles};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{DiskSpace, Driver, StoreError, StorePath};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster_state::{
    Announcement, CUT_OFF, ClusterState, FailedStart, MemberSettingsProblem, StoredReports,
};
use crate::service::ApiService;
use crate::state::{Api, Observed};

/// Gateways ask the members as often.
const INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a read-only node checks whether it leads. As often as it looks for commands.
const YIELD_EVERY: Duration = roadstead_admin::MAILBOX_INTERVAL;

/// A busy disk answers sooner.
const STORAGE_WITHIN: Duration = Duration::from_secs(3);

/// As often as the claim on a directory is renewed.
const WRITE_EVERY_MS: u64 = 10_000;

/// More than the id of a cluster has.
const ID_BYTES: usize = 64;

#[derive(derive_more::Debug)]
#[debug("Announcer")]
pub struct Announcer {
    pub service: ApiService,
    /// Its calls name no cluster, so that the members of a new group take them, too.
    pub remote: Arc<RemoteMetadata>,
    /// Takes writes also before the node has claimed it.
    pub store: Arc<dyn Driver>,
    pub address: String,
}

/// The result of one check of the storage.
struct StorageCheck {
    is_there: bool,
    space: Option<DiskSpace>,
}

impl Announcer {
    /// Neither the storage nor the members can keep it from using the other.
    pub async fn run(self, stop: CancellationToken) {
        self.observed().address.clone_from(&self.address);

        tokio::join!(
            self.tell_members(&stop),
            stop.run_until_cancelled(self.watch_storage()),
            stop.run_until_cancelled(self.tell_storage()),
            stop.run_until_cancelled(self.yield_lead())
        );
    }

    async fn tell_members(&self, stop: &CancellationToken) {
        let api = self.api();
        let lease = &api.backend().lease;
        let mut is_listed_unleased = false;

        let repeating = async {
            loop {
                // A stop can cancel the announcement after a member has received it.
                is_listed_unleased |= !lease.is_held();
                is_listed_unleased = self.announce().await;

                if !lease.is_held() {
                    let revoked = self.remote.revoked_tokens().await;
                    api.registry.logins.access_tokens.refuse(revoked);
                }

                sleep(INTERVAL).await;
            }
        };
        stop.run_until_cancelled(repeating).await;

        // Once its new lease is released, the node would be listed by the announcement from before it.
        if is_listed_unleased && lease.is_held() {
            self.announce().await;
        }
    }

    /// Returns whether it has announced that it lacks a lease.
    async fn announce(&self) -> bool {
        let api = self.api();
        if api.backend().lease.is_held() {
            self.observed().unleased_since = None;
        } else {
            self.observed()
                .unleased_since
                .get_or_insert_with(Instant::now);
        }

        let announcement = Announcement::of(api);
        let request = AnnounceRequest {
            address: self.address.clone(),
            cluster: announcement.cluster.clone(),
            is_degraded: api.options.health.is_degraded(),
            report: serde_json::to_vec(&announcement).unwrap_or_default(),
        };

        let is_heard = self.remote.announce(request).await;
        self.observed().is_cut_off = !is_heard;
        announcement.lacks_lease
    }

    /// Tells the members why a node ends at its start. Its service manager starts it again, so the reason stays in Status.
    pub async fn announce_failed_start(remote: &RemoteMetadata, name: String, reason: String) {
        let address = format!("failed start {name}");
        let announcement = Announcement {
            failed_start: Some(FailedStart { name, reason }),
            ..Announcement::default()
        };
        Self::announce_other(remote, address, &announcement).await;
    }

    /// Tells the members that the configuration file of a separate member is not in force. They remember it for seconds.
    pub async fn announce_member_settings(remote: &RemoteMetadata, id: u64, sentence: String) {
        let announcement = Announcement {
            member_settings: Some(MemberSettingsProblem { id, sentence }),
            ..Announcement::default()
        };
        Self::announce_other(remote, format!("member {id}"), &announcement).await;
    }

    /// For a process that is no node.
    async fn announce_other(remote: &RemoteMetadata, address: String, announcement: &Announcement) {
        let request = AnnounceRequest {
            address,
            report: serde_json::to_vec(announcement).unwrap_or_default(),
            ..AnnounceRequest::default()
        };

        let _or_unheard = timeout(INTERVAL, remote.announce(request)).await;
    }

    fn api(&self) -> &Api {
        &self.service.0
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.api().observed.lock()
    }

    /// As the leader, a read-only node would refuse restorations and stop replication for the whole cluster.
    /// A node that started read-only would also stop all scheduled jobs.
    ///
    /// The oldest lease leads, so the node takes a new one. Among read-only nodes alone it stays, for requested collections.
    async fn yield_lead(&self) {
        let backend = self.api().backend();
        loop {
            sleep(YIELD_EVERY).await;

            if backend.is_read_only()
                && let Some(epoch) = backend.lease.epoch()
                && backend.collection.is_leader(&backend.lease).await
                && self.has_node_for_jobs().await
                // A push that began before the switch needs the lease to finish.
                && !backend.collection.in_flight().has_pushes()
                && backend.lease.renounce(epoch)
            {
                tracing::info!(
                    "this node is read-only: joining again, so that a writing node leads the jobs"
                );
            }
        }
    }

    async fn has_node_for_jobs(&self) -> bool {
        let metadata = &self.api().backend().metadata;
        let (view, members) = tokio::join!(metadata.cluster_view(), metadata.members());
        let Ok(view) = view else {
            return false;
        };

        let cluster = ClusterState::new(&members, &view.nodes, true, StoredReports::default());
        cluster
            .nodes
            .iter()
            .any(|node| node.lease.is_some() && node.announced.runs_jobs)
    }

    /// Looks as `/readyz` does, but with one call at a time: each call that hangs takes a thread.
    async fn watch_storage(&self) {
        let backend = self.api().backend();
        let mut cluster_id = None;

        loop {
            // Without a lease, the node announces the id in its storage. It shows whether the members have lost their state.
            let has_lease = backend.lease.is_held();
            if !has_lease && cluster_id.is_none() {
                let path = own::CLUSTER_ID;
                let read = timeout(STORAGE_WITHIN, self.store.get(&path, ID_BYTES)).await;
                cluster_id = read.ok().and_then(Result::ok);
            }
            self.observed().cluster = match &cluster_id {
                Some(id) if !has_lease => String::from_utf8_lossy(id).into_owned(),
                _ => String::new(),
            };

            // After a timeout, wait for the same call again instead of starting another.
            let mut checking = Box::pin(self.check_storage());
            let check = loop {
                match timeout(STORAGE_WITHIN, &mut checking).await {
                    Ok(check) => break check,
                    Err(_elapsed) => self.observed().lacks_storage = true,
                }
            };

            let low_space = check.space.filter(DiskSpace::is_low);
            self.observed().lacks_storage = !check.is_there;
            self.observed().low_space = low_space.map(|space| space.to_string());

            sleep(INTERVAL).await;
        }
    }

    async fn check_storage(&self) -> StorageCheck {
        let found = self.store.are_still_there(&[StorePath::root()]).await;
        let is_there = matches!(found, Ok(true));

        let space = self.store.disk_space().await;
        StorageCheck { is_there, space }
    }

    /// Keeps an announcement in the storage while the node is cut off and has no lease.
    async fn tell_storage(&self) {
        let backend = self.api().backend();
        if backend.config.storage.read_only {
            return;
        }

        let mut last_beat: Option<u64> = None;
        let mut current_file = None;
        loop {
            sleep(INTERVAL).await;

            let is_needed = self.observed().is_cut_off && !backend.lease.is_held();
            let beat = if is_needed { self.beat().await } else { None };
            let is_due = last_beat.is_some() && last_beat != beat;
            last_beat = beat;
            if is_needed && !is_due {
                continue;
            }

            let new_file = if is_needed {
                self.write(&Announcement::of(self.api())).await.ok()
            } else {
                None
            };
            if let Some(earlier) = std::mem::replace(&mut current_file, new_file) {
                let _or_it_expires = self.store.remove_if_exists(&earlier).await;
            }
        }
    }

    /// A number that changes whenever the next write is due.
    ///
    /// In a directory, the node writes with each renewal of the claim: so it writes nothing unless a node has joined.
    async fn beat(&self) -> Option<u64> {
        let backend = self.api().backend();
        if backend.store.kind().is_bucket() {
            let Timestamp(now_ms) = Timestamp::from(backend.metadata.clock()());
            return Some(now_ms / WRITE_EVERY_MS);
        }

        let renewed = self.store.modified(&own::SERVER).await.ok().flatten()?;
        let Timestamp(renewed_ms) = Timestamp::from(renewed);
        Some(renewed_ms)
    }

    /// Also removes the files of nodes that were killed.
    async fn write(&self, announcement: &Announcement) -> Result<StorePath, StoreError> {
        let store = &*self.store;
        let name = NodeFiles::timed_name(announcement.at);
        let earlier = store.list_paths(&CUT_OFF.directory).await?;

        let content = serde_json::to_vec(announcement).unwrap_or_default();
        let file = CUT_OFF.publish(store, &name, content).await?;

        let departed = Departed::MergedInto(&file, announcement.at);
        let _or_next_time = departed.remove(store, &earlier).await;
        Ok(file)
    }
}
