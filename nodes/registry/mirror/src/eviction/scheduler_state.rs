//! The state of the CNCF registry's pull-through cache: when each manifest and blob expires.
//!
//! Its scheduler keeps `/scheduler-state.json` in the storage while `proxy.ttl` is not 0: an object with an entry for
//! each `<repository>@<digest>`, which is repeated in `Key`, with `ExpiryData` in RFC 3339 and `EntryType` (0 for a
//! blob, 1 for a manifest). Content expires `ttl` after it was fetched.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_repository::ManifestKey;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::parse_time;
use serde::Deserialize;

const STATE: &str = "/scheduler-state.json";

/// A quarter of a million entries.
const STATE_LIMIT: usize = 64 << 20;

#[derive(Deserialize)]
struct ScheduledEntry {
    #[serde(rename = "ExpiryData")]
    expiry: String,
}

/// The first uses of the content. The file stays, so that the CNCF registry can take the cache back.
pub(super) async fn read_scheduler_state(
    store: &dyn Driver,
    ttl: Duration,
) -> Result<HashMap<ManifestKey, Timestamp>, StoreError> {
    let path: StorePath = STATE.parse()?;
    let content = match store.get(&path, STATE_LIMIT).await {
        Err(StoreError::NotFound(_)) => return Ok(HashMap::new()),
        Err(StoreError::TooLarge { .. }) => {
            tracing::warn!(file = %path, "ignored the CNCF registry's cache state, which is too large: cached images count as last used when they were stored");
            return Ok(HashMap::new());
        }
        content => content?,
    };
    // Outside the threads that answer requests.
    let parsing = tokio::task::spawn_blocking(move || parse(&content, ttl));
    let parsed = parsing.await.unwrap_or_default();
    if parsed.is_none() {
        tracing::warn!(file = %path, "could not read the CNCF registry's cache state: cached images count as last used when they were stored");
    }
    Ok(parsed.unwrap_or_default())
}

/// `None` if there is no such file.
pub(super) async fn scheduler_state_written(
    store: &dyn Driver,
) -> Result<Option<Timestamp>, StoreError> {
    Ok(store.modified(&STATE.parse()?).await?.map(Timestamp::from))
}

fn parse(content: &[u8], ttl: Duration) -> Option<HashMap<ManifestKey, Timestamp>> {
    let entries: HashMap<String, ScheduledEntry> = serde_json::from_slice(content).ok()?;
    let uses = entries.iter().filter_map(|(key, entry)| {
        let (repository, digest) = key.split_once('@')?;
        let (repository, digest): (Name, Digest) = (repository.parse().ok()?, digest.parse().ok()?);
        let fetched = Timestamp::from(parse_time(&entry.expiry)?).minus(ttl);
        Some((ManifestKey::mirrored(&repository, &digest), fetched))
    });
    Some(uses.collect())
}
