//! Reading manifests.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use roadstead_oci::{Digest, References};
use roadstead_storage_driver::{Driver, StoreError, layout};

use crate::refusal::CollectRefusal;

/// Manifests may have been pushed under a larger limit than the present one.
pub const READ_LIMIT: usize = 64 << 20;

/// Larger manifests are read one by one, which bounds the memory, and parsed outside the threads that answer requests.
const SMALL: usize = 64 << 10;

/// Manifests read by one call to the store.
pub const BATCH: usize = 64;

/// A manifest's references, as far as its content is readable, and its damage.
type ParsedManifest = (References, Option<CollectRefusal>);

/// The bytes of a batch of manifests, in order.
pub async fn contents<'a>(
    store: &'a dyn Driver,
    batch: &[Digest],
) -> Result<BoxStream<'a, Result<Bytes, StoreError>>, StoreError> {
    let paths: Vec<_> = batch.iter().map(layout::blob_data).collect();
    let small = store.get_each(&paths, SMALL).await?.into_iter().zip(paths);
    let all = stream::iter(small).then(move |(content, path)| async move {
        match content {
            Err(StoreError::TooLarge { .. }) => store.get(&path, READ_LIMIT).await,
            content => content,
        }
    });
    Ok(all.boxed())
}

pub(crate) async fn read(
    store: &dyn Driver,
    batch: &[Digest],
) -> Result<Vec<ParsedManifest>, StoreError> {
    let mut contents = contents(store, batch).await?.zip(stream::iter(batch));
    let mut manifests = Vec::with_capacity(batch.len());
    while let Some((content, digest)) = contents.next().await {
        let damaged = |how: fn(Digest) -> _| (References::default(), Some(how(digest.clone())));
        manifests.push(match content {
            Ok(bytes) => parse(digest, bytes).await,
            Err(StoreError::NotFound(_)) => damaged(CollectRefusal::MissingManifest),
            Err(StoreError::TooLarge { .. }) => damaged(CollectRefusal::DamagedManifest),
            Err(error) => return Err(error),
        });
    }
    Ok(manifests)
}

async fn parse(digest: &Digest, bytes: Bytes) -> ParsedManifest {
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
fn parse_now(digest: &Digest, bytes: &[u8]) -> ParsedManifest {
    let references = References::of(bytes);
    let is_intact = Digest::of(digest.algorithm(), bytes) == *digest;
    let damage = (!is_intact).then(|| CollectRefusal::DamagedManifest(digest.clone()));
    (references, damage)
}
