//! The state of the registry, for people who run it.

use std::time::Duration;

use askama::Template;
use roadstead_api::Api;
use roadstead_api::cluster_state::NodeStatus;
use roadstead_api::status::{MemberStatus, PushService, Status};
use roadstead_replication::PeerReport;

use crate::format;
use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "status.html")]
pub(crate) struct StatusView<'a> {
    frame: &'a Frame,
    status: Status,
    members: Vec<MemberStatus>,
    /// The version of this process. Other nodes of a cluster may run another one.
    own_version: &'static str,
    /// The storage of this process fails.
    is_degraded: bool,
    /// The time between two collections. `None` if none starts by itself.
    interval: Option<Duration>,
}

impl<'a> StatusView<'a> {
    pub(crate) async fn observe(api: &Api, frame: &'a Frame) -> Self {
        let status = Box::pin(Status::of_server(api)).await;
        Self {
            frame,
            members: status.members(),
            status,
            own_version: roadstead_telemetry::program_version(),
            is_degraded: api.options.health.is_degraded(),
            interval: api.registry.config().gc.interval,
        }
    }

    fn is_read_only(&self) -> bool {
        self.status.summary.pushes == PushService::ReadOnly
    }

    fn push_failure(&self) -> Option<&'static str> {
        match self.status.summary.pushes {
            PushService::Accepted | PushService::ReadOnly => None,
            PushService::NoNode => Some("failing: no node is in service"),
            PushService::NoStorage => Some("refused until the storage is back"),
            PushService::NoMetadata => Some("refused until the metadata service is back"),
            PushService::Hanging => Some("hanging: the storage answers no write"),
            PushService::Refused => {
                Some("failing: the storage refuses an operation that pushes need")
            }
        }
    }

    fn joined(&self, node: &NodeStatus) -> String {
        let cluster = self.status.cluster.as_ref();
        let seconds = cluster.and_then(|cluster| cluster.joined_for(node));
        seconds
            .map(Duration::from_secs)
            .map_or_default(format::duration)
    }

    fn lag(peer: &PeerReport) -> String {
        let lag = peer.lag_seconds.map(Duration::from_secs);
        lag.map_or_default(format::duration)
    }
}
