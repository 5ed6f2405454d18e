//! Reading manifests.

use bytes::Bytes;
use roadstead_oci::{Digest, References};
use roadstead_storage_driver::{Driver, StoreError, layout};

use crate::digest_ids::DigestId;
use crate::refusal::{CollectError, CollectRefusal};

/// Manifests may have been pushed under a larger limit than the present one.
const READ_LIMIT: usize = 64 << 20;

/// Larger manifests are read one by one, which bounds the memory, and parsed outside the threads that answer requests.
const SMALL: usize = 64 << 10;

/// A manifest's references, as far as its content is readable.
pub(crate) struct ParsedManifest {
    pub(crate) id: DigestId,
    pub(crate) references: References,
    pub(crate) damage: Option<CollectRefusal>,
}

pub(crate) async fn read(
    store: &dyn Driver,
    batch: &[(DigestId, Digest)],
) -> Result<Vec<ParsedManifest>, CollectError> {
    let paths = batch.iter().map(|(_, digest)| layout::blob_data(digest));
    let paths: Vec<_> = paths.collect();
    let contents = store.get_each(&paths, SMALL).await?;
    let mut manifests = Vec::with_capacity(batch.len());
    for (((id, digest), path), content) in batch.iter().zip(&paths).zip(contents) {
        let content = match content {
            Err(StoreError::TooLarge { .. }) => store.get(path, READ_LIMIT).await,
            content => content,
        };
        let damaged = |refusal| (References::default(), Some(refusal));
        let (references, damage) = match content {
            Ok(bytes) => parse(digest, bytes).await,
            Err(StoreError::NotFound(_)) => {
                damaged(CollectRefusal::MissingManifest(digest.clone()))
            }
            Err(StoreError::TooLarge { .. }) => {
                damaged(CollectRefusal::DamagedManifest(digest.clone()))
            }
            Err(error) => return Err(error.into()),
        };
        manifests.push(ParsedManifest {
            id: *id,
            references,
            damage,
        });
    }
    Ok(manifests)
}

async fn parse(digest: &Digest, bytes: Bytes) -> (References, Option<CollectRefusal>) {
    if bytes.len() <= SMALL {
        return parse_now(digest, &bytes);
    }
    let (task_digest, task_bytes) = (digest.clone(), bytes.clone());
    match tokio::task::spawn_blocking(move || parse_now(&task_digest, &task_bytes)).await {
        Ok(parsed) => parsed,
        Err(_runtime_ends) => parse_now(digest, &bytes),
    }
}

/// One wrong digit in a reference would make the content that it names look unneeded: so each manifest is hashed.
fn parse_now(digest: &Digest, bytes: &[u8]) -> (References, Option<CollectRefusal>) {
    let references = References::of(bytes);
    let is_intact = Digest::of(digest.algorithm(), bytes) == *digest;
    let damage = (!is_intact).then(|| CollectRefusal::DamagedManifest(digest.clone()));
    (references, damage)
}
