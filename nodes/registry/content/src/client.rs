//! Whether the client of a request is still connected. Writes run to their end without it; work that only reads may
//! stop.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// Interval at which the client of a long list is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

tokio::task_local! {
    static LEFT: CancellationToken;
}

/// Does work for a client; the token is cancelled when the client leaves.
pub async fn with_client<T>(left: CancellationToken, work: impl Future<Output = T>) -> T {
    LEFT.scope(left, work).await
}

/// Whether the client of the current request has disconnected. Always false outside of requests.
pub(crate) fn has_left() -> bool {
    LEFT.try_with(CancellationToken::is_cancelled)
        .unwrap_or(false)
}

/// Stops work that only reads when its client has closed its side of the connection, and the work takes long.
pub async fn while_connected<T>(
    has_closed: &AtomicBool,
    work: impl Future<Output = T>,
) -> Option<T> {
    let left = async {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if has_closed.load(Ordering::Relaxed) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = left => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use roadstead_config::Config;
    use roadstead_metadata_client::{LocalMetadata, LogLocation};
    use roadstead_oci::{Algorithm, Digest, Reference};
    use roadstead_storage_driver::MemoryDriver;
    use roadstead_util::system_clock;

    use super::*;
    use crate::content::Content;
    use crate::manifests::push::ManifestPush;
    use roadstead_images::RegistryError;

    #[tokio::test]
    async fn references_of_a_manifest_are_not_looked_up_after_the_client_left() {
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let registry = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
        let (registry, name) = (registry.await.unwrap(), "a/b".parse().unwrap());
        let child = Digest::of(Algorithm::Sha256, b"absent");
        let index =
            format!(r#"{{"schemaVersion":2,"manifests":[{{"digest":"{child}","size":1}}]}}"#);
        let reference = Reference::Digest(Digest::of(Algorithm::Sha256, index.as_bytes()));
        let push = || ManifestPush {
            name: &name,
            reference: &reference,
            tags: Vec::new(),
            content_type: None,
            bytes: index.clone().into(),
        };
        let left = CancellationToken::new();
        let pushed = with_client(left.clone(), registry.manifests.push(push())).await;
        assert!(matches!(pushed, Err(RegistryError::ReferencesUnknown(_))));
        left.cancel();
        let pushed = with_client(left, registry.manifests.push(push())).await;
        assert!(matches!(pushed, Err(RegistryError::Busy(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_cancelled_when_its_client_closes_the_connection() {
        let has_closed = AtomicBool::new(false);
        let slow = tokio::time::sleep(CHECK_EVERY * 2);
        assert_eq!(while_connected(&has_closed, slow).await, Some(()));
        has_closed.store(true, Ordering::Relaxed);
        let endless = std::future::pending::<()>();
        assert_eq!(while_connected(&has_closed, endless).await, None);
    }
}
