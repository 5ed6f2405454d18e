//! Lists of evicted data in the store, written before the links go. The node that removes the data removes the list,
//! also if another one wrote it. Without these lists, no node would remove the data after a crash: by default, a registry
//! collects no other garbage.
//!
//! ```text
//! "roadstead evicted 1\n", and then a digest on each line
//! ```

use std::fmt::Write as _;

use roadstead_oci::Digest;
use roadstead_storage_driver::layout::own::MIRROR_EVICTED;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};

const HEADER: &str = "roadstead evicted 1\n";

/// Digests in one list: below the number of objects that a collection condemns at once.
pub const LISTED: usize = 20_000;

/// A digest of SHA-512 has 135 characters.
const FILE_LIMIT: usize = HEADER.len() + 136 * LISTED;

/// Writes lists of digests.
pub async fn write(store: &dyn Driver, digests: &[Digest]) -> Result<(), StoreError> {
    let mut lists = Vec::new();
    for digests in digests.chunks(LISTED) {
        let name = uuid::Uuid::new_v4().simple().to_string();
        lists.push(Put {
            path: MIRROR_EVICTED.join(&name)?,
            content: encode(digests).into(),
        });
    }
    if lists.is_empty() {
        return Ok(());
    }
    store.put(lists).await
}

fn encode(digests: &[Digest]) -> String {
    let mut content = HEADER.to_owned();
    for digest in digests {
        // Writing to a string cannot fail.
        let _written = writeln!(content, "{digest}");
    }
    content
}

/// The paths of all lists.
pub async fn lists(store: &dyn Driver) -> Result<Vec<StorePath>, StoreError> {
    store.list_paths(&MIRROR_EVICTED).await
}

/// The digests of a list. Empty for a list that another node has removed, or whose format is unknown.
pub async fn read(store: &dyn Driver, list: &StorePath) -> Result<Vec<Digest>, StoreError> {
    let content = store
        .get_optional(list, FILE_LIMIT)
        .await?
        .unwrap_or_default();
    let content = String::from_utf8_lossy(&content);
    let digests = content.strip_prefix(HEADER).unwrap_or_default().lines();
    Ok(digests.filter_map(|line| line.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use roadstead_oci::Algorithm;
    use roadstead_storage_driver::{FileStore as _, MemoryDriver};

    use super::*;

    #[tokio::test]
    async fn lists_have_a_frozen_format() {
        let store = MemoryDriver::new();
        let digests = Algorithm::ALL.map(|algorithm| Digest::of(algorithm, b"abc"));
        write(&store, &digests).await.unwrap();
        let lists = lists(&store).await.unwrap();
        let [list] = lists.as_slice() else {
            panic!("one list: {lists:?}");
        };
        assert_eq!(read(&store, list).await.unwrap(), digests);
        let golden = include_str!("../../tests/golden/mirror-evicted-1.txt");
        assert_eq!(encode(&digests), golden);
        store.remove(list).await.unwrap();
        assert_eq!(read(&store, list).await.unwrap(), []);
    }
}
