//! State in the metadata service: a record shared by all processes with the same authority and names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use aws_lc_rs::digest::{Context, SHA256};
use parking_lot::Mutex;
use roadstead_metadata_client::{
    CertificateCommand, CertificateOutcome, CertificateStatus, Command, Metadata, NodeId, Outcome,
    RecordId, Timestamp, Unavailable,
};
use roadstead_util::random_bytes;
use tokio::time::Instant;

use super::encryption::Seal;
use super::{DocumentStore, DocumentStoreError, StoredDocument};
use crate::document::AcmeDocument;
use crate::renewal::IDLE_REFRESH_INTERVAL;

/// Bytes of the names and of the last error that the metadata service shows unencrypted.
const NAMES_BYTES: usize = 400;
const FAILURE_BYTES: usize = 500;

/// Within this time every live process has refreshed its state, and one that refreshes often has seen it.
const ALL_SEEN_WITHIN: Duration = IDLE_REFRESH_INTERVAL.saturating_add(Duration::from_mins(1));

pub(crate) struct ClusterStore {
    metadata: Arc<dyn Metadata>,
    record: RecordId,
    /// Random for each start.
    process: NodeId,
    seal: Seal,
    names: String,
    /// The version that this process has adopted.
    adopted: AtomicU64,
    /// When a process with another encryption key was last seen, or the start of this one.
    keys_agree_since: Mutex<Instant>,
}

impl ClusterStore {
    pub(crate) fn new(
        metadata: Arc<dyn Metadata>,
        secret: &[u8],
        directory: &str,
        hosts: &[String],
    ) -> Result<Self, DocumentStoreError> {
        let process =
            random_bytes().map_err(|error| DocumentStoreError::Unwritable(error.to_string()))?;
        let seal = Seal::new(secret);
        Ok(Self {
            metadata,
            record: record(directory, hosts),
            process: NodeId(process),
            seal: seal.map_err(|error| DocumentStoreError::Unwritable(error.to_string()))?,
            names: hosts.join(" "),
            adopted: AtomicU64::new(0),
            keys_agree_since: Mutex::new(Instant::now()),
        })
    }

    /// Whether all live processes have the same encryption key. `with_other_key` counts those with another one now.
    fn keys_agree(&self, with_other_key: u32) -> bool {
        let mut since = self.keys_agree_since.lock();
        if with_other_key > 0 {
            *since = Instant::now();
        }
        since.elapsed() >= ALL_SEEN_WITHIN
    }

    async fn propose(
        &self,
        command: CertificateCommand,
    ) -> Result<CertificateOutcome, DocumentStoreError> {
        let proposed = self.metadata.propose(Command::Certificates(command)).await;
        let unavailable = |error: Unavailable| DocumentStoreError::Unavailable {
            reason: error.to_string(),
        };
        match proposed.map_err(unavailable)? {
            Outcome::Certificates(outcome) => Ok(outcome),
            other => Err(DocumentStoreError::Unavailable {
                reason: format!("the metadata service answered {other:?}"),
            }),
        }
    }

    /// Decrypts the state. Empty before the first write.
    fn read(&self, sealed: &[u8]) -> Result<AcmeDocument, DocumentStoreError> {
        if sealed.is_empty() {
            return Ok(AcmeDocument::default());
        }
        let opened = self.seal.open(&self.record.0, sealed)?;
        // The complete error may quote a private key.
        serde_json::from_slice(&opened).map_err(|error| DocumentStoreError::Unavailable {
            reason: format!(
                "the ACME state in the metadata service is not valid (column {})",
                error.column()
            ),
        })
    }

    fn status(&self, document: &AcmeDocument) -> CertificateStatus {
        let millis = |seconds: u64| Timestamp(seconds.saturating_mul(1000));
        let certificate = document.certificate.as_ref();
        CertificateStatus {
            names: cut(&self.names, NAMES_BYTES),
            not_after: certificate.map(|certificate| millis(certificate.not_after)),
            failure: document
                .failure
                .as_ref()
                .map(|words| cut(words, FAILURE_BYTES)),
        }
    }
}

#[async_trait]
impl DocumentStore for ClusterStore {
    async fn refresh(&self) -> Result<StoredDocument, DocumentStoreError> {
        let follow = CertificateCommand::Follow {
            record: self.record,
            process: self.process,
            seen: self.adopted.load(Ordering::Relaxed),
            key: self.seal.id(),
        };
        let CertificateOutcome::Followed {
            version,
            term: lease,
            document,
            unaware,
            with_other_key,
        } = self.propose(follow).await?
        else {
            return Err(DocumentStoreError::Unwritable(
                "the record has too many processes".to_owned(),
            ));
        };
        let keys_agree = self.keys_agree(with_other_key);
        let document = match document.map(|sealed| self.read(&sealed)) {
            // The key was changed on all processes: none can ever decrypt this state again.
            Some(Err(DocumentStoreError::Sealed(_))) if lease.is_some() && keys_agree => {
                tracing::warn!(
                    "the ACME state is encrypted with a key that no process has any more; starting with a new account and order"
                );
                Some(AcmeDocument::default())
            }
            read => read.transpose()?,
        };
        Ok(StoredDocument {
            version,
            document,
            lease,
            unaware,
        })
    }

    fn adopted(&self, version: u64) {
        self.adopted.store(version, Ordering::Relaxed);
    }

    async fn write(&self, term: u64, document: &AcmeDocument) -> Result<u64, DocumentStoreError> {
        let content = serde_json::to_vec(document);
        let content = content.map_err(|error| DocumentStoreError::Unwritable(error.to_string()))?;
        let sealed = self.seal.close(&self.record.0, content);
        let write = CertificateCommand::Write {
            record: self.record,
            term,
            document: sealed.map_err(|error| DocumentStoreError::Unwritable(error.to_string()))?,
            status: self.status(document),
        };
        match self.propose(write).await? {
            CertificateOutcome::Written { version } => Ok(version),
            CertificateOutcome::Fenced => Err(DocumentStoreError::Fenced),
            other => Err(DocumentStoreError::Unwritable(format!("{other:?}"))),
        }
    }

    async fn leave(&self) {
        let leave = CertificateCommand::Leave {
            record: self.record,
            process: self.process,
        };
        if let Err(error) = self.propose(leave).await {
            tracing::debug!(%error, "ACME lease not released; it expires");
        }
    }
}

/// The id of the record for this authority and these names. Processes with another configuration use another record, so that
/// neither undoes the other's work.
fn record(directory: &str, hosts: &[String]) -> RecordId {
    let mut digest = Context::new(&SHA256);
    for part in std::iter::once(directory).chain(hosts.iter().map(String::as_str)) {
        digest.update(part.as_bytes());
        digest.update(b"\n");
    }
    let mut id = [0; 16];
    for (to, from) in id.iter_mut().zip(digest.finish().as_ref()) {
        *to = *from;
    }
    RecordId(id)
}

fn cut(text: &str, bytes: usize) -> String {
    let end = text.floor_char_boundary(bytes);
    text.get(..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use roadstead_metadata_client::{LocalMetadata, LogLocation};
    use roadstead_util::system_clock;

    use super::*;

    fn metadata() -> Arc<dyn Metadata> {
        Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap())
    }

    fn store(metadata: &Arc<dyn Metadata>, secret: &str) -> ClusterStore {
        let hosts = ["a.example".to_owned()];
        ClusterStore::new(
            Arc::clone(metadata),
            secret.as_bytes(),
            "https://ca",
            &hosts,
        )
        .unwrap()
    }

    fn document(tries: u32) -> AcmeDocument {
        AcmeDocument {
            tries,
            ..AcmeDocument::default()
        }
    }

    #[tokio::test]
    async fn processes_share_the_document_and_know_whether_all_have_adopted_it() {
        let metadata = metadata();
        let (first, second) = (
            store(&metadata, "one secret"),
            store(&metadata, "one secret"),
        );
        let lease = first.refresh().await.unwrap().lease.unwrap();
        assert_eq!(second.refresh().await.unwrap().lease, None);
        let version = first.write(lease, &document(7)).await.unwrap();
        first.adopted(version);
        assert_eq!(first.refresh().await.unwrap().unaware, 1);
        let seen = second.refresh().await.unwrap();
        assert_eq!(seen.document.unwrap().tries, 7);
        second.adopted(seen.version);
        assert!(second.refresh().await.unwrap().document.is_none());
        assert_eq!(first.refresh().await.unwrap().unaware, 0);
        let refused = second.write(lease + 1, &document(8)).await;
        assert!(matches!(refused, Err(DocumentStoreError::Fenced)));
        first.leave().await;
        assert!(second.refresh().await.unwrap().lease.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_undecryptable_document_is_replaced_only_when_no_process_has_its_key() {
        let metadata = metadata();
        let old = store(&metadata, "one secret");
        let lease = old.refresh().await.unwrap().lease.unwrap();
        old.write(lease, &document(7)).await.unwrap();
        let new = store(&metadata, "another secret");
        let refused = new.refresh().await.err().unwrap();
        assert!(
            matches!(refused, DocumentStoreError::Sealed(_)),
            "it does not hold the lease"
        );
        let third = store(&metadata, "one secret");
        third.refresh().await.unwrap();
        old.leave().await;
        let refused = new.refresh().await.err().unwrap();
        assert!(
            matches!(refused, DocumentStoreError::Sealed(_)),
            "another process can decrypt it"
        );
        third.leave().await;
        let refused = new.refresh().await.err().unwrap();
        assert!(
            matches!(refused, DocumentStoreError::Sealed(_)),
            "another process may have the old key, and refresh seldom"
        );
        tokio::time::advance(ALL_SEEN_WITHIN).await;
        let seen = new.refresh().await.unwrap();
        assert_eq!(seen.document.unwrap().tries, 0, "a new document");
    }

    #[test]
    fn other_names_are_another_record() {
        let hosts = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let one = record("https://ca", &hosts(&["a", "b"]));
        assert_eq!(one, record("https://ca", &hosts(&["a", "b"])));
        assert_ne!(one, record("https://ca", &hosts(&["a"])));
        assert_ne!(one, record("https://other", &hosts(&["a", "b"])));
    }
}
