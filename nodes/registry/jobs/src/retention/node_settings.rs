//! Compares the settings of a cluster's nodes: any of them may be the next to run retention.
//!
//! ```text
//! /roadstead/retention/nodes/<epoch>-<joined>      the fingerprint of the node with this lease
//! ```
//! A node without a file is not compared: it is read-only, or of an earlier release.

use roadstead_content::RegistryError;
use roadstead_metadata_client::{Node, Nodes};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use super::Retention;
use super::fingerprint::RetentionFingerprint;

const LIMIT: usize = 4096;

fn file_of(node: &Node) -> Result<StorePath, StoreError> {
    Ok(own::RETENTION_NODES.join(&format!("{}-{}", node.epoch, node.joined.0))?)
}

/// A sentence for each node whose settings for retention differ from those of the oldest one.
pub async fn retention_differences(
    store: &dyn Driver,
    nodes: &Nodes,
) -> Result<Vec<String>, StoreError> {
    let mut nodes: Vec<&Node> = nodes.values().collect();
    nodes.sort_unstable_by_key(|node| node.epoch);
    let mut known: Vec<(&str, RetentionFingerprint)> = Vec::new();
    for node in nodes {
        let content = store.get_optional(&file_of(node)?, LIMIT).await?;
        let read = content.and_then(|it| std::str::from_utf8(&it).ok()?.parse().ok());
        known.extend(read.map(|settings| (node.address.as_str(), settings)));
    }
    let Some(((oldest, own), others)) = known.split_first() else {
        return Ok(Vec::new());
    };
    let others = others.iter().filter(|(_, settings)| settings != own);
    let sentences = others.map(|(other, settings)| {
        let keys = own.differences(settings).join(", ");
        format!("nodes {oldest} and {other} have different settings for retention ({keys})")
    });
    Ok(sentences.collect())
}

impl Retention {
    /// Publishes the settings of this node, which has the lease of this epoch, and removes those of nodes that have left.
    pub(super) async fn publish_settings(&self, epoch: u64) -> Result<(), RegistryError> {
        let store = self.store();
        // Before the nodes are read: a file's node is among them, or has left.
        let published = store.list_paths(&own::RETENTION_NODES).await?;
        if published.is_empty() && self.settings().is_none() {
            return Ok(());
        }
        let nodes = self.content.backend.metadata.cluster_view().await?.nodes;
        let live = nodes.values().map(file_of);
        let live = live.collect::<Result<Vec<_>, _>>()?;
        let (others, left): (Vec<_>, Vec<_>) =
            published.into_iter().partition(|it| live.contains(it));
        if let Some(own) = nodes.values().find(|node| node.epoch == epoch)
            && (self.settings().is_some() || !others.is_empty())
        {
            let content = self.fingerprint().to_string().into();
            store.put_one(&file_of(own)?, content).await?;
        }
        for path in left {
            store.remove_if_exists(&path).await?;
        }
        Ok(())
    }

    /// [`retention_differences`] in the cluster of this node.
    pub async fn differences(&self) -> Result<Vec<String>, RegistryError> {
        if self.content.backend.lease.is_unlimited() {
            return Ok(Vec::new());
        }
        let nodes = self.content.backend.metadata.cluster_view().await?.nodes;
        Ok(retention_differences(self.store(), &nodes).await?)
    }
}
