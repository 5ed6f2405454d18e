//! The state of an upload session, and the checks on what its client sends.

use std::sync::Arc;

use roadstead_images::{Missing, RegistryError};
use roadstead_metadata_client::{
    Command, Outcome, Segment, SessionOrigin, SessionStatus as Record,
};
use roadstead_oci::{Algorithm, Digest, Hasher, Name};
use roadstead_storage_driver::Driver;

use super::Uploads;
use super::small::UNSTAGED;
use crate::upload_token;
use crate::upload_token::UploadState;

/// An upload session as its client knows it: the id and the signed state.
#[derive(Debug, Clone)]
pub struct UploadSession {
    pub origin: SessionOrigin,
    pub state: UploadState,
}

/// How far a session is.
#[derive(Debug)]
pub(crate) enum UploadPhase {
    Receiving { offset: u64, hasher: Box<Hasher> },
    Sealed { digest: Digest },
    Completed { digest: Digest },
}

impl UploadSession {
    pub fn at(offset: u64, origin: SessionOrigin, algorithm: Algorithm) -> Self {
        let state = UploadState { offset, algorithm };
        Self { origin, state }
    }
}

/// The progress of a session, for another node that continues it.
#[derive(Debug)]
pub struct ResumePoint {
    pub session: UploadSession,
    /// The hash of all segments so far.
    pub hasher: Hasher,
    pub segments: Vec<Segment>,
}

impl Uploads {
    /// The progress of a session that still accepts bytes.
    pub async fn progress(&self, name: &Name, id: &str) -> Result<ResumePoint, RegistryError> {
        let origin = self.origin(name, id)?;
        let UploadPhase::Receiving { offset, hasher } =
            self.phase(&origin, Algorithm::CANONICAL).await?
        else {
            return Err(RegistryError::UploadUnknown(Missing::UploadFinished));
        };
        let mut segments = self.backend.metadata.segments(origin.session).await?;
        // Leaves out the segments that another node has added since the offset was read.
        let mut end = 0;
        segments.retain(|segment| {
            end += segment.length;
            end <= offset
        });
        Ok(ResumePoint {
            session: UploadSession::at(offset, origin, hasher.algorithm()),
            hasher: *hasher,
            segments,
        })
    }

    pub fn sign(&self, upload: &UploadSession) -> String {
        self.backend.keys.sign(&upload.origin, &upload.state)
    }

    /// The session that a path names, if a registry with the same secret created it.
    pub fn origin(&self, name: &Name, id: &str) -> Result<SessionOrigin, RegistryError> {
        let origin = upload_token::parse_id(id)
            .map(|id| upload_token::origin(id, name))
            .ok_or(RegistryError::UploadUnknown(Missing::UploadNeverBegun))?;
        if self.backend.keys.is_minted(&origin) {
            Ok(origin)
        } else {
            Err(RegistryError::UploadUnknown(Missing::UploadSignature))
        }
    }

    /// The session with the state that its client sent back.
    pub fn resume(
        &self,
        name: &Name,
        id: &str,
        state: Option<&str>,
    ) -> Result<UploadSession, RegistryError> {
        let origin = self.origin(name, id)?;
        let state = state.ok_or(RegistryError::UploadInvalid(
            "the upload's _state is missing: use the Location header unchanged",
        ))?;
        let state = self.backend.keys.verify(&origin, state);
        let state = state.ok_or(RegistryError::UploadInvalid(
            "the upload's _state was not issued by this registry for this upload",
        ))?;
        Ok(UploadSession { origin, state })
    }

    /// How far a session is. Without a record it is at its beginning, and hashes with the algorithm of its token.
    pub(crate) async fn phase(
        &self,
        origin: &SessionOrigin,
        algorithm: Algorithm,
    ) -> Result<UploadPhase, RegistryError> {
        match self.backend.metadata.session(origin.session).await? {
            Some(record) if *record.repository() != origin.repository => {
                Err(RegistryError::UploadUnknown(Missing::UploadSignature))
            }
            Some(Record::Receiving { offset, state, .. }) => {
                let hasher = Hasher::restore(&state)
                    .map_err(|_damaged| roadstead_storage_driver::StoreError::Damaged)?;
                Ok(UploadPhase::Receiving {
                    offset,
                    hasher: Box::new(hasher),
                })
            }
            Some(Record::Sealed { digest, .. }) => Ok(UploadPhase::Sealed { digest }),
            Some(Record::Completed { digest, .. }) => Ok(UploadPhase::Completed { digest }),
            None if self.backend.metadata.is_fresh(origin.opened).await? => {
                Ok(UploadPhase::Receiving {
                    offset: 0,
                    hasher: Box::new(Hasher::new(algorithm)),
                })
            }
            Some(Record::Cancelled { .. }) => {
                Err(RegistryError::UploadUnknown(Missing::UploadCancelled))
            }
            None => Err(RegistryError::UploadUnknown(Missing::UploadExpired)),
        }
    }

    /// Ends the session without a blob. Its bytes are removed in the background.
    pub async fn end(&self, command: Command) -> Result<(), RegistryError> {
        match self.backend.metadata.propose(command).await? {
            Outcome::Discarded { segments, .. } => {
                self.discard(segments);
                Ok(())
            }
            outcome => Err(RegistryError::UploadUnknown(Missing::upload_after(
                &outcome,
            ))),
        }
    }

    /// Removes stored bytes that no session contains. After a failure they stay until the next clean-up.
    pub(crate) fn discard(&self, segments: Vec<Segment>) {
        if !segments.is_empty() {
            let store = Arc::clone(&self.backend.store);
            let discarding = async move { discard(&*store, segments).await };
            self.backend.background.spawn(discarding);
        }
    }
}

pub(super) async fn discard(store: &dyn Driver, segments: Vec<Segment>) {
    let staging_keys = segments.into_iter().map(|segment| segment.staging_key);
    let staging_keys: Vec<String> = staging_keys
        .filter(|staging_key| !staging_key.ends_with(UNSTAGED))
        .collect();
    if !staging_keys.is_empty()
        && let Err(error) = store.discard(&staging_keys).await
    {
        tracing::warn!(%error, "could not remove the bytes of an upload; the next purge removes them");
    }
}
