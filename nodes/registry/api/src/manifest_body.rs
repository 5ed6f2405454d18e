//! Reading the bodies of pushed manifests, which must be in memory as a whole, in bounded memory.

use std::time::Duration;

use bytes::Bytes;
use http::header;
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body;
use roadstead_oci::ErrorCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::ErrorResponse;

/// Smaller manifests, nearly all, need no permit.
const SMALL: usize = 256 * 1024;

/// KiB of larger manifests in memory at a time. A parsed manifest takes up to five times its size.
const LARGE_AT_ONCE: u32 = 16 * 1024;

/// Time that a request waits for memory before it is refused.
const MEMORY_WITHIN: Duration = Duration::from_secs(20);

/// Time in which a manifest must arrive, even if it does so steadily: slow clients must not occupy the memory.
const ARRIVES_WITHIN: Duration = Duration::from_mins(2);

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

    /// Reads a body up to the limit. The permit covers its memory until it is dropped. `announced` is the length that
    /// the client announced.
    pub(crate) async fn read(
        &self,
        body: Body,
        announced: Option<u64>,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), ErrorResponse> {
        timeout(ARRIVES_WITHIN, self.collect(body, announced))
            .await
            .unwrap_or_else(|_elapsed| {
                let detail = format!("the manifest did not arrive within {ARRIVES_WITHIN:?}");
                Err(ErrorResponse::new(ErrorCode::ManifestInvalid, detail)
                    .with_status(http::StatusCode::REQUEST_TIMEOUT))
            })
    }

    async fn collect(
        &self,
        mut body: Body,
        announced: Option<u64>,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), ErrorResponse> {
        let (mut whole, mut permit) = (Vec::new(), None);
        while let Some(piece) = body.next().await.map_err(RegistryError::from)? {
            let length = whole.len() + piece.len();
            if length > self.limit {
                return Err(RegistryError::ManifestTooLarge { limit: self.limit }.into());
            }
            if length > SMALL && permit.is_none() {
                // The whole length at once: with permits taken step by step, requests could block each other.
                let maximum = announced.map_or(self.limit, |length| {
                    usize::try_from(length).unwrap_or(self.limit)
                });
                permit = Some(self.permit(maximum).await?);
            }
            whole.extend_from_slice(&piece);
        }
        Ok((whole.into(), permit))
    }

    async fn permit(&self, bytes: usize) -> Result<SemaphorePermit<'_>, ErrorResponse> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(LARGE_AT_ONCE);
        let permit = self.large.acquire_many(kib.clamp(1, LARGE_AT_ONCE));
        if let Ok(Ok(permit)) = timeout(MEMORY_WITHIN, permit).await {
            return Ok(permit);
        }
        let busy = ErrorResponse::new(
            ErrorCode::Unavailable,
            "too many large manifests are being pushed",
        );
        Err(busy.with_header(header::RETRY_AFTER, "5"))
    }
}

#[cfg(test)]
mod tests {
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
                .read(body(2, 1000, Duration::ZERO), None)
                .await
                .unwrap()
                .0
                .len(),
            2000
        );
        let large = budget.read(body(1, SMALL + 1, Duration::ZERO), None).await;
        assert!(
            format!("{large:?}").contains("UNAVAILABLE"),
            "a large manifest is refused"
        );
        drop(permit);
        assert_eq!(
            budget
                .read(body(1, SMALL + 1, Duration::ZERO), None)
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
            .read(body(1000, 1, Duration::from_secs(5)), None)
            .await;
        assert!(format!("{dripped:?}").contains("408"));
    }

    #[tokio::test]
    async fn a_manifest_above_the_limit_is_refused() {
        let budget = ManifestBodies::for_manifests(10);
        assert_eq!(
            budget
                .read(body(2, 5, Duration::ZERO), None)
                .await
                .unwrap()
                .0
                .len(),
            10
        );
        assert!(
            format!("{:?}", budget.read(body(11, 1, Duration::ZERO), None).await).contains("413")
        );
    }
}
