//! State in the metadata service: a record shared by all processes with the same authority and names.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use roadstead_metadata_client::{CertificateStatus, Metadata, NodeId, SealedRecords, Timestamp};
use roadstead_util::random_bytes;
use tokio::time::Instant;

use super::keys::{RecordKeys, WriteTarget};
use super::record_client::RecordClient;
use super::{DocumentStore, DocumentStoreError, KeyChange, StoredDocument};
use crate::document::{AcmeDocument, IssuedCertificate};
use crate::renewal::IDLE_REFRESH_INTERVAL;

/// Bytes of the names and of the last error that the metadata service shows unencrypted.
const NAMES_BYTES: usize = 400;
const FAILURE_BYTES: usize = 500;

/// Every live process refreshes within this time. So if no refresh with another key was seen for so long, none has one.
const ALL_SEEN_WITHIN: Duration = IDLE_REFRESH_INTERVAL.saturating_add(Duration::from_mins(1));

pub(crate) struct ClusterStore {
    records: RecordClient,
    keys: RecordKeys,
    names: String,
    target: Mutex<WriteTarget>,
    has_handed_over: AtomicBool,
    uses_spare: AtomicBool,
    /// When a process with another encryption key was last seen, or the start of this one.
    keys_agree_since: Mutex<Instant>,
}

impl ClusterStore {
    pub(crate) fn new(
        metadata: Arc<dyn Metadata>,
        secret: &[u8],
        previous_secret: Option<&[u8]>,
        directory: &str,
        hosts: &[String],
    ) -> Result<Self, DocumentStoreError> {
        let keys = RecordKeys::new(secret, previous_secret, directory, hosts);
        let keys = keys.map_err(unwritable)?;
        Ok(Self {
            records: RecordClient {
                metadata,
                process: NodeId(random_bytes().map_err(unwritable)?),
                key: keys.current.id(),
            },
            target: Mutex::new(keys.in_main(keys.oldest(), false)),
            keys,
            names: hosts.join(" "),
            has_handed_over: AtomicBool::new(false),
            uses_spare: AtomicBool::new(false),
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

    /// Decrypts the main record; `None` if this process can get no key for it.
    async fn open_main(
        &self,
        sealed: &[u8],
    ) -> Result<Option<(Vec<u8>, WriteTarget)>, DocumentStoreError> {
        let mut handovers = SealedRecords::default();
        if let Some(opened) = self.keys.open_main(sealed, &handovers) {
            return Ok(Some(opened));
        }
        let records: Vec<_> = self.keys.own().map(|own| self.keys.handover(own)).collect();
        for record in records {
            if let Some(wrapped) = self.records.read(record).await? {
                handovers.documents.insert(record, wrapped);
            }
        }
        Ok(self.keys.open_main(sealed, &handovers))
    }

    /// Gives the previous key to the processes that will have only the new secret, if the state needs that key.
    async fn hand_over(&self) -> Result<(), DocumentStoreError> {
        let (seal, current) = (Arc::clone(&self.target.lock().seal), &self.keys.current);
        let previous = self.keys.previous.as_ref();
        if !previous.is_some_and(|previous| Arc::ptr_eq(previous, &seal))
            || self.has_handed_over.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let record = self.keys.handover(current);
        let wrapped = current.wrap(&record.0, &seal).map_err(unwritable)?;
        self.records.replace(record, wrapped).await?;
        self.has_handed_over.store(true, Ordering::Relaxed);
        tracing::info!("the ACME state can now be decrypted with the new cluster.secret");
        Ok(())
    }

    /// Empties the spare record, and hands the previous key over. Returns what is left of a change of the key.
    async fn use_main(&self) -> KeyChange {
        if self.uses_spare.swap(false, Ordering::Relaxed) {
            // It has private keys. This fails while other processes use it; the last one succeeds.
            let _in_use = self.records.replace(self.keys.spare(), Vec::new()).await;
        }
        let handed_over = self.hand_over().await.inspect_err(|error| {
            tracing::warn!(%error, "the ACME state cannot be decrypted with the new cluster.secret yet; retrying");
        });
        match (self.target.lock().needs_rewrite, handed_over) {
            (true, _) => KeyChange::NeedsRewrite,
            (false, Err(_)) => KeyChange::Waiting,
            (false, Ok(())) => KeyChange::None,
        }
    }

    /// For a process that cannot decrypt the main record: it gets a certificate in a spare record, and overwrites nothing.
    async fn use_spare(&self, adopted: u64) -> Result<StoredDocument, DocumentStoreError> {
        // Processes with the right key need the lease.
        self.records.leave(self.keys.main).await;
        if !self.uses_spare.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "the ACME state in the metadata service is encrypted with another key; without a certificate, this \
                 process orders one with a new account. If cluster.secret was changed, set cluster.previoussecret to \
                 the old value and restart within six minutes to keep the old account; otherwise give all processes \
                 the same encryptionkey"
            );
        }
        let (record, seal) = (self.keys.spare(), Arc::clone(&self.keys.current));
        let spare = self.records.follow(record, adopted).await?;
        let (mut stored, sealed) = (spare.stored, spare.sealed.as_ref());
        let content = sealed.map(|it| seal.open(&record.0, it)).transpose()?;
        *self.target.lock() = WriteTarget {
            record,
            seal,
            needs_rewrite: false,
        };
        // While the record is empty, the process keeps the state that it has.
        stored.document = content.as_deref().map(parse).transpose()?;
        stored.key_change = KeyChange::Waiting;
        Ok(stored)
    }

    fn status(&self, document: &AcmeDocument) -> CertificateStatus {
        let millis = |seconds: u64| Timestamp(seconds.saturating_mul(1000));
        let certificate = document.certificate.as_ref();
        CertificateStatus {
            names: cut(&self.names, NAMES_BYTES),
            not_after: certificate.map(|certificate| millis(certificate.not_after)),
            failure: document.failure.as_ref().map(|it| cut(it, FAILURE_BYTES)),
        }
    }
}

#[async_trait]
impl DocumentStore for ClusterStore {
    /// `adopted` may be a version of the main or of the spare record: versions are unique over all records, as are terms.
    async fn refresh(&self, adopted: u64) -> Result<StoredDocument, DocumentStoreError> {
        let main = self.records.follow(self.keys.main, adopted).await?;
        let keys_agree = self.keys_agree(main.with_other_key);
        let mut stored = main.stored;
        let Some(sealed) = &main.sealed else {
            let is_lost = stored.version != adopted;
            if stored.version == 0 {
                *self.target.lock() = self.keys.in_main(self.keys.oldest(), false);
            }
            stored.document = is_lost.then(AcmeDocument::default);
            stored.key_change = self.use_main().await;
            return Ok(stored);
        };
        stored.key_change = match self.open_main(sealed).await? {
            Some((content, target)) => {
                stored.document = Some(parse(&content)?);
                *self.target.lock() = target;
                self.use_main().await
            }
            // The key was changed on all processes: none can ever decrypt this state again.
            None if stored.lease.is_some() && keys_agree => {
                tracing::warn!(
                    "the ACME state is encrypted with a key that no process has any more; replacing it with the state of this process"
                );
                *self.target.lock() = self.keys.in_main(&self.keys.current, true);
                KeyChange::NeedsRewrite
            }
            None => return self.use_spare(adopted).await,
        };
        Ok(stored)
    }

    async fn write(&self, term: u64, document: &AcmeDocument) -> Result<u64, DocumentStoreError> {
        let WriteTarget { record, seal, .. } = self.target.lock().clone();
        let content = serde_json::to_vec(document).map_err(unwritable)?;
        let sealed = seal.close(&record.0, content).map_err(unwritable)?;
        // A spare record that is left behind must not appear as an expired certificate.
        let status = (record == self.keys.main).then(|| self.status(document));
        let written = self
            .records
            .write(record, term, sealed, status.unwrap_or_default());
        let version = written.await?;
        self.target.lock().needs_rewrite = false;
        Ok(version)
    }

    async fn leave(&self) {
        let record = self.target.lock().record;
        self.records.leave(record).await;
    }

    fn certificate_in(&self, copy: &SealedRecords) -> Option<IssuedCertificate> {
        parse(&self.keys.open_copy(copy)?).ok()?.certificate
    }
}

fn parse(content: &[u8]) -> Result<AcmeDocument, DocumentStoreError> {
    // The complete error may quote a private key.
    serde_json::from_slice(content).map_err(|error| {
        let column = error.column();
        let reason =
            format!("the ACME state in the metadata service is not valid (column {column})");
        DocumentStoreError::Unavailable(reason)
    })
}

fn unwritable(error: impl std::fmt::Display) -> DocumentStoreError {
    DocumentStoreError::Unwritable(error.to_string())
}

fn cut(text: &str, bytes: usize) -> String {
    let end = text.floor_char_boundary(bytes);
    text.get(..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests;
