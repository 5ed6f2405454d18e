//! The section `notifications`.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail};
use async_trait::async_trait;
use roadstead_config::{Config, DriverKind, RELEASE_2_CONFIG};
use roadstead_listen::Listener;
use roadstead_metadata_client::Metadata;
use roadstead_util::system_clock;
use roadstead_webhooks::{
    EnvelopeType, EventQueueLimits, EventSource, Events, HandoverOptions, LiveNodes,
    NotificationOptions, NotificationService, Notifier, QueueLocation, Roster,
};
use uuid::Uuid;

use crate::Platform;
use crate::storage::OpenStorage;

/// `None` if the storage cannot keep events.
fn handover(config: &Config, store: &OpenStorage, is_offline: bool) -> Option<HandoverOptions> {
    let node = store.node.as_ref();
    let driver = &config.storage.driver;
    let roster: Option<Arc<dyn Roster>> = match node {
        Some(_) => Some(Arc::new(Leases(Arc::clone(&store.metadata)))),
        None if is_offline && store.events.is_none() => Some(Arc::new(NoServer)),
        None => None,
    };

    let is_lasting = !config.storage.read_only && !matches!(driver, DriverKind::InMemory);
    let has_queue_in_storage =
        node.is_none() && store.events.is_some() && matches!(driver, DriverKind::Filesystem { .. });
    is_lasting.then(|| HandoverOptions {
        store: Arc::clone(&store.driver),
        node: node.map_or_else(Uuid::new_v4, |node| node.id),
        roster,
        copies: !has_queue_in_storage,
        clock: system_clock(),
    })
}

/// Only a node that serves takes over events. A command's queue in memory could overflow with those of a stopped cluster.
#[derive(Debug)]
struct NoServer;

#[async_trait]
impl Roster for NoServer {
    async fn nodes(&self) -> Option<LiveNodes> {
        Some(LiveNodes::default())
    }
}

/// The nodes that the metadata service knows.
#[derive(Debug)]
struct Leases(Arc<dyn Metadata>);

#[async_trait]
impl Roster for Leases {
    async fn nodes(&self) -> Option<LiveNodes> {
        let mut live = LiveNodes::default();
        // The node logs the failure with its lease.
        for (id, node) in self.0.cluster_view().await.ok()?.nodes {
            let set = if node.draining {
                &mut live.draining
            } else {
                &mut live.serving
            };
            set.insert(Uuid::from_bytes(id.0));
        }
        Some(live)
    }
}

/// Opens the queues. The path of the configuration decides the media type of envelopes. Blocks.
pub(crate) async fn build(
    config: &Config,
    store: &OpenStorage,
    platform: &dyn Platform,
    is_offline: bool,
) -> Result<(NotificationService, Events)> {
    let file = store.events.clone();
    let home = file.map_or(QueueLocation::Memory, QueueLocation::File);
    let options = NotificationOptions {
        settings: config.notifications.clone(),
        envelope_type: envelope_type(config.file.as_deref()),
        home,
        limits: EventQueueLimits::default(),
    };
    let built = if platform.has_threads() {
        options.build()
    } else {
        options.build_without_thread()
    };
    let (mut service, events) = match built {
        Err(error) if error.is_in_use() => bail!(
            "metadata.dir: {error}; give each node a metadata.dir of its own, also where several run on one machine"
        ),
        built => built?,
    };
    if let Some(handover) = handover(config, store, is_offline) {
        service.hand_over_through(handover).await;
    }
    Ok((service, events))
}

/// The recorder of events, if there are endpoints.
pub(crate) fn notifier(
    config: &Config,
    instance: &str,
    listeners: &[Listener],
    events: &Events,
) -> Option<Notifier> {
    if config.notifications.endpoints.is_empty() {
        return None;
    }
    let host = config
        .http
        .host
        .as_deref()
        .map(|it| it.trim_end_matches('/'));
    Some(Notifier {
        api_url: host.map(|host| format!("{host}{}v2/", config.http.prefix)),
        events: events.clone(),
        source: EventSource {
            addr: super::listeners::address(listeners),
            instance_id: instance.to_owned(),
        },
        include_references: config.notifications.include_references,
    })
}

/// The media type that receivers know from the registry that had this configuration before.
fn envelope_type(configuration: Option<&Path>) -> EnvelopeType {
    if configuration == Some(Path::new(RELEASE_2_CONFIG)) {
        EnvelopeType::V1
    } else {
        EnvelopeType::V2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_of_the_configuration_selects_the_envelope_type() {
        let of = |path: &str| envelope_type(Some(Path::new(path)));
        assert_eq!(of("/etc/docker/registry/config.yml"), EnvelopeType::V1);
        assert_eq!(of("/etc/distribution/config.yml"), EnvelopeType::V2);
        assert_eq!(of("config.yml"), EnvelopeType::V2);
        assert_eq!(envelope_type(None), EnvelopeType::V2);
    }
}
