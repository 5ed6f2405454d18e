//! The commands of one process about records in the metadata service.

use std::sync::Arc;

use roadstead_metadata_client::{
    CertificateCommand, CertificateOutcome, CertificateStatus, Command, Metadata, NodeId, Outcome,
    RecordId,
};

use super::{DocumentStoreError, KeyChange, StoredDocument};

pub(super) struct RecordClient {
    pub(super) metadata: Arc<dyn Metadata>,
    /// Random for each start.
    pub(super) process: NodeId,
    /// Identifies the current key of this process.
    pub(super) key: u64,
}

/// A record, as far as it is new to this process.
pub(super) struct FollowedRecord {
    /// Without its document, which is still encrypted in `sealed`.
    pub(super) stored: StoredDocument,
    /// Absent if the record is empty, or its version is known.
    pub(super) sealed: Option<Vec<u8>>,
    /// The number of live processes with another encryption key.
    pub(super) with_other_key: u32,
}

impl RecordClient {
    /// Reads a record unless its version is `seen`, and takes its lease if that is free.
    pub(super) async fn follow(
        &self,
        record: RecordId,
        seen: u64,
    ) -> Result<FollowedRecord, DocumentStoreError> {
        let follow = CertificateCommand::Follow {
            record,
            process: self.process,
            seen,
            key: self.key,
        };
        match self.propose(follow).await? {
            CertificateOutcome::Followed {
                version,
                term,
                document,
                unaware,
                with_other_key,
            } => Ok(FollowedRecord {
                stored: StoredDocument {
                    version,
                    document: None,
                    lease: term,
                    unaware,
                    key_change: KeyChange::None,
                },
                sealed: document.filter(|sealed| !sealed.is_empty()),
                with_other_key,
            }),
            _ => Err(DocumentStoreError::Unwritable(
                "the record has too many processes".to_owned(),
            )),
        }
    }

    /// Returns the new version.
    pub(super) async fn write(
        &self,
        record: RecordId,
        term: u64,
        document: Vec<u8>,
        status: CertificateStatus,
    ) -> Result<u64, DocumentStoreError> {
        let write = CertificateCommand::Write {
            record,
            term,
            document,
            status,
        };
        match self.propose(write).await? {
            CertificateOutcome::Written { version } => Ok(version),
            CertificateOutcome::Fenced => Err(DocumentStoreError::Fenced),
            other => Err(DocumentStoreError::Unwritable(format!("{other:?}"))),
        }
    }

    pub(super) async fn leave(&self, record: RecordId) {
        let process = self.process;
        let leave = CertificateCommand::Leave { record, process };
        if let Err(error) = self.propose(leave).await {
            tracing::debug!(%error, "ACME lease not released; it expires");
        }
    }

    /// Reads a record that this process does not follow.
    pub(super) async fn read(
        &self,
        record: RecordId,
    ) -> Result<Option<Vec<u8>>, DocumentStoreError> {
        let followed = self.follow(record, 0).await?;
        self.leave(record).await;
        Ok(followed.sealed)
    }

    /// Writes a record without a status, and does not follow it afterwards. Fails while another process has its lease.
    pub(super) async fn replace(
        &self,
        record: RecordId,
        document: Vec<u8>,
    ) -> Result<(), DocumentStoreError> {
        let status = CertificateStatus::default();
        let written = match self.follow(record, 0).await?.stored.lease {
            Some(term) => self.write(record, term, document, status).await,
            None => Err(DocumentStoreError::Fenced),
        };
        self.leave(record).await;
        written.map(drop)
    }

    async fn propose(
        &self,
        command: CertificateCommand,
    ) -> Result<CertificateOutcome, DocumentStoreError> {
        let proposed = self.metadata.propose(Command::Certificates(command)).await;
        match proposed? {
            Outcome::Certificates(outcome) => Ok(outcome),
            other => Err(DocumentStoreError::Unavailable(format!(
                "the metadata service answered {other:?}"
            ))),
        }
    }
}
