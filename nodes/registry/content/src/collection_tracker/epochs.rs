//! Epochs in the store: a node writes links and tags under the epoch of its lease. Once the store has ended an epoch,
//! no late write of it appears.

use roadstead_images::RegistryError;
use roadstead_metadata_client::{SINGLE_NODE_EPOCH, Unavailable};
use roadstead_storage_driver::Optional as _;

use super::CollectionTracker;

impl CollectionTracker {
    /// Sets the cluster to which this node's epochs belong. Call it before the node joins.
    pub fn set_cluster_id(&self, id: [u8; 16]) {
        let [a, b, c, d, ..] = id;
        let _at_most_once = self.0.group.set(u32::from_be_bytes([a, b, c, d]));
    }

    /// The store's number for an epoch. A new cluster counts its epochs from one again, and a paused node of an earlier
    /// cluster over the same store must not write under them.
    pub fn store_epoch(&self, epoch: u64) -> u64 {
        match self.0.group.get() {
            Some(group) if epoch != SINGLE_NODE_EPOCH => (u64::from(*group) << 32) ^ epoch,
            _ => epoch,
        }
    }

    pub(super) async fn begin_in_store(&self, epoch: u64) -> Result<(), Unavailable> {
        let begun = self.0.store.begin_epoch(self.store_epoch(epoch)).await;
        // A full disk is no error here: the first push that has room begins the epoch again, or leads to a new one.
        begun.unless_refused().map_err(Unavailable::because)?;
        if epoch == SINGLE_NODE_EPOCH {
            return Ok(());
        }
        // Checks the lease after the epoch has begun in the store. In the other order, the lease could expire between the
        // two steps, and no node would end its epoch.
        let nodes = self.0.metadata.cluster_view().await?.nodes;
        if !nodes.values().any(|node| node.epoch == epoch) {
            return Err(Unavailable::because("the lease has expired already"));
        }
        // Expired epochs slow pushes down: each push reads all epochs that the store keeps.
        if let Err(error) = self.end_epochs_without_waiting().await {
            tracing::debug!(%error, "could not end the epochs of expired leases in the store");
        }
        Ok(())
    }

    /// Ends the epochs of expired leases. No link or tag of theirs appears afterwards.
    pub async fn end_epochs(&self) -> Result<(), RegistryError> {
        let late_writes = self
            .0
            .store
            .end_epochs(&self.expired_epochs().await?)
            .await?;
        tokio::time::sleep(late_writes).await;
        Ok(())
    }

    /// Ends the epochs of expired leases, but does not wait for writes that a bucket may still carry out.
    pub(crate) async fn end_epochs_without_waiting(&self) -> Result<(), RegistryError> {
        let expired = self.expired_epochs().await?;
        if !expired.is_empty() {
            self.0.store.end_epochs(&expired).await?;
            tracing::debug!(target: "recovery", "ended the epochs of expired leases");
        }
        Ok(())
    }

    /// Lists the store's epochs before it reads the leases: an epoch that begins in between is not listed.
    async fn expired_epochs(&self) -> Result<Vec<u64>, RegistryError> {
        let mut epochs = self.0.store.epochs().await?;
        if epochs.is_empty() {
            return Ok(epochs);
        }
        let nodes = self.0.metadata.cluster_view().await?.nodes;
        let is_live = |epoch: u64| {
            (epoch == SINGLE_NODE_EPOCH && nodes.is_empty())
                || nodes
                    .values()
                    .any(|node| self.store_epoch(node.epoch) == epoch)
        };
        epochs.retain(|epoch| !is_live(*epoch));
        Ok(epochs)
    }
}
