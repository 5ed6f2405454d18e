//! Copies of a cluster's encrypted ACME state, from which a process gets its certificate without a quorum.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use roadstead_acme::CopySource;
use roadstead_gateway::{Gateway, StateFile};
use roadstead_metadata_client::{RemoteMetadata, SealedRecords};
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::layout::own;
use roadstead_util::Worker;
use tokio::time::sleep;

/// The longest time for which a member holds a request for a change.
const WAIT: Duration = Duration::from_secs(5);

/// The pause after a failure. Copies change a few times in weeks.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// A place where this process keeps a copy.
#[derive(Clone)]
pub(crate) enum KeptCopy {
    /// Of a gateway.
    File(StateFile),
    /// Of all nodes, which pass it on to gateways.
    Storage(Arc<dyn Driver>),
}

/// The logs of the members that answer.
pub(crate) struct MemberCopies(pub(crate) Arc<RemoteMetadata>);

/// The nodes of a gateway.
pub(crate) struct NodeCopies(pub(crate) Arc<Gateway>);

impl KeptCopy {
    /// Keeps the copy up to date.
    /// Writes are not fenced. A process that was paused may write an old state, and then gets the newer one at once.
    pub(crate) async fn follow(self, metadata: Arc<RemoteMetadata>) {
        let worker = Worker::new(
            "ACME copy",
            "could not save the ACME state for a start without the metadata service",
        );
        let mut known = None;
        loop {
            match metadata.certificates(known, WAIT).await {
                Ok(Some(records)) => match worker.attempt(self.save(&records)).await {
                    Ok(()) => known = Some(records.version),
                    Err(_) => sleep(RETRY_AFTER).await,
                },
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, "the copy of the ACME state is not updated");
                    // A new metadata service counts its versions from the beginning.
                    known = None;
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    async fn save(&self, records: &SealedRecords) -> Result<()> {
        // A cluster without ACME has none, and a new metadata service has none yet.
        if records.documents.is_empty() || self.read().await.first() == Some(records) {
            return Ok(());
        }
        let content = records.encode();
        match self {
            Self::File(file) => file.write(content).await?,
            Self::Storage(store) => store.put_one(&own::CERTIFICATES, content.into()).await?,
        }
        Ok(())
    }
}

#[async_trait]
impl CopySource for KeptCopy {
    fn name(&self) -> &'static str {
        match self {
            Self::File(_) => "metadata.dir",
            Self::Storage(_) => "the storage",
        }
    }

    async fn read(&self) -> Vec<SealedRecords> {
        let content = match self {
            Self::File(file) => file.read().await.map(Into::into),
            Self::Storage(store) => {
                let limit = SealedRecords::MAX_BYTES;
                let read = store.get_lenient(&own::CERTIFICATES, limit).await;
                read.ok().flatten()
            }
        };
        let records = content.and_then(|content| SealedRecords::decode(&content));
        records.into_iter().collect()
    }
}

#[async_trait]
impl CopySource for MemberCopies {
    fn name(&self) -> &'static str {
        "a member"
    }

    async fn read(&self) -> Vec<SealedRecords> {
        let answers = self.0.last_known(true).await.into_iter();
        answers.filter_map(|answer| answer.certificates).collect()
    }
}

#[async_trait]
impl CopySource for NodeCopies {
    fn name(&self) -> &'static str {
        "a node"
    }

    async fn read(&self) -> Vec<SealedRecords> {
        self.0.acme_state().await
    }
}
