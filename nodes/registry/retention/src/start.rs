//! The records that a server brings up to date at its start.

use std::time::Duration;

use roadstead_content::RegistryError;
use roadstead_repository::{StoreCopy, UndoPeriods};
use tokio::time::timeout;

use crate::Retention;

/// A store that hangs must not delay the start of the process.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Retention {
    /// Records a copy of the store, and the periods of this server. Call it before serving requests: a link that a client writes
    /// must not look like a copied one.
    pub async fn record_copy(&self) {
        let check = async {
            StoreCopy::record(self.store()).await?;
            Box::pin(UndoPeriods::record_start(
                self.store(),
                &self.content.backend.hold_periods(),
            ))
            .await?;
            Box::pin(self.content.pulls.apply_period()).await?;
            Ok::<_, RegistryError>(())
        };
        let error = match timeout(TIMEOUT, check).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "the storage does not answer".to_owned(),
        };
        tracing::warn!(%error, "retention: could not check whether the storage was copied, or a period was changed");
    }
}
