//! Reading the bodies of pushed manifests, which must be in memory as a whole, in bounded memory.
//!
//! A body takes memory as it arrives. If the budget has no room, or wants it back from a slow client, the body is staged
//! in the storage, and read from there when it is complete.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_content::{RegistryError, stage_up_to};
use roadstead_http_server::body::Body;
use roadstead_oci::ErrorCode;
use roadstead_storage_driver::{Driver, StagedUpload, StoreError};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::{ErrorResponse, unavailable};

/// Smaller manifests, nearly all, need no permit.
const SMALL: usize = 256 * 1024;

/// KiB of larger manifests that are processed at a time. A parsed manifest takes up to five times its size. Only
/// complete ones get a permit, so no request waits for a client.
const LARGE_AT_ONCE: u32 = 16 * 1024;

/// Time that a request waits for memory before it is refused.
const MEMORY_WITHIN: Duration = Duration::from_secs(20);

/// Time in which a manifest must arrive, even if it does so steadily: slow clients must not occupy the memory.
const ARRIVES_WITHIN: Duration = Duration::from_mins(2);

enum ArrivedBody {
    InMemory(Bytes),
    Staged(StagedUpload),
}

/// Reads bodies of manifests.
#[derive(Debug)]
pub(crate) struct ManifestBodies {
    /// One permit for each KiB.
    large: Semaphore,
    limit: usize,
}

impl ManifestBodies {
    pub(crate) fn for_manifests(limit: usize) -> Self {
        Self {
            large: Semaphore::new(LARGE_AT_ONCE as usize),
            limit,
        }
    }

    /// Reads a body up to the limit. The permit covers the memory for its parsing until it is dropped.
    pub(crate) async fn read(
        &self,
        store: &dyn Driver,
        body: Body,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), ErrorResponse> {
        let Ok(arrived) = timeout(ARRIVES_WITHIN, self.receive(store, body)).await else {
            let detail = format!("the manifest did not arrive within {ARRIVES_WITHIN:?}");
            return Err(ErrorResponse::new(ErrorCode::ManifestInvalid, detail)
                .with_status(http::StatusCode::REQUEST_TIMEOUT));
        };
        match arrived? {
            ArrivedBody::InMemory(bytes) if bytes.len() <= SMALL => Ok((bytes, None)),
            ArrivedBody::InMemory(bytes) => {
                let permit = self.permit(bytes.len()).await?;
                Ok((bytes, Some(permit)))
            }
            ArrivedBody::Staged(staged) => {
                let read = self.read_staged(store, &staged).await;
                if let Err(error) = store.discard(&[staged.staging_key]).await {
                    tracing::warn!(%error, "could not remove a staged manifest; the periodic purge of uploads removes it");
                }
                read.map(|(bytes, permit)| (bytes, Some(permit)))
            }
        }
    }

    async fn receive(
        &self,
        store: &dyn Driver,
        mut body: Body,
    ) -> Result<ArrivedBody, RegistryError> {
        let limit = self.limit;
        // The caller's timeout ends a slow body.
        if let Some(bytes) = body.peek_whole(limit, Duration::MAX).await? {
            return Ok(ArrivedBody::InMemory(bytes));
        }
        let staged = Box::pin(stage_up_to(store, "manifest", &mut body, limit as u64)).await?;
        let staged = staged.ok_or(RegistryError::ManifestTooLarge { limit })?;
        Ok(ArrivedBody::Staged(staged))
    }

    async fn read_staged(
        &self,
        store: &dyn Driver,
        staged: &StagedUpload,
    ) -> Result<(Bytes, SemaphorePermit<'_>), ErrorResponse> {
        let length = usize::try_from(staged.length).unwrap_or(self.limit);
        let permit = self.permit(length).await?;
        let reading = async {
            let opened = store.open_staged(&staged.staging_key).await?;
            let mut pieces = opened.object.read(0..staged.length);
            let mut whole = Vec::with_capacity(length);
            while let Some(piece) = pieces.try_next().await? {
                whole.extend_from_slice(&piece);
            }
            Ok::<_, StoreError>(whole)
        };
        let whole = reading.await.map_err(RegistryError::from)?;
        Ok((whole.into(), permit))
    }

    async fn permit(&self, bytes: usize) -> Result<SemaphorePermit<'_>, ErrorResponse> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(LARGE_AT_ONCE);
        let permit = self.large.acquire_many(kib.clamp(1, LARGE_AT_ONCE));
        if let Ok(Ok(permit)) = timeout(MEMORY_WITHIN, permit).await {
            return Ok(permit);
        }
        Err(unavailable("too many large manifests are being pushed"))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    fn body(pieces: usize, piece: usize, every: Duration) -> Body {
        let pieces = futures::stream::unfold(0, move |n| async move {
            tokio::time::sleep(every).await;
            (n < pieces).then(|| (Ok(Bytes::from(vec![b' '; piece])), n + 1))
        });
        Body::new(pieces, Duration::from_mins(2), false)
    }

    #[tokio::test(start_paused = true)]
    async fn small_manifests_need_no_permit() {
        let budget = ManifestBodies::for_manifests(4 << 20);
        let permit = budget.large.try_acquire_many(LARGE_AT_ONCE - 1).unwrap();
        assert_eq!(
            budget
                .read(&MemoryDriver::new(), body(2, 1000, Duration::ZERO))
                .await
                .unwrap()
                .0
                .len(),
            2000
        );
        let large = budget
            .read(&MemoryDriver::new(), body(1, SMALL + 1, Duration::ZERO))
            .await;
        assert!(
            format!("{large:?}").contains("UNAVAILABLE"),
            "a large manifest is refused"
        );
        drop(permit);
        assert_eq!(
            budget
                .read(&MemoryDriver::new(), body(1, SMALL + 1, Duration::ZERO))
                .await
                .unwrap()
                .0
                .len(),
            SMALL + 1
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_manifest_that_arrives_too_slowly_is_refused() {
        let budget = ManifestBodies::for_manifests(4 << 20);
        let dripped = budget
            .read(&MemoryDriver::new(), body(1000, 1, Duration::from_secs(5)))
            .await;
        assert!(format!("{dripped:?}").contains("408"));
    }

    #[tokio::test]
    async fn a_manifest_above_the_limit_is_refused() {
        let budget = ManifestBodies::for_manifests(10);
        assert_eq!(
            budget
                .read(&MemoryDriver::new(), body(2, 5, Duration::ZERO))
                .await
                .unwrap()
                .0
                .len(),
            10
        );
        assert!(
            format!(
                "{:?}",
                budget
                    .read(&MemoryDriver::new(), body(11, 1, Duration::ZERO))
                    .await
            )
            .contains("413")
        );
    }
}
