//! Joining more staged objects than the store takes at once: groups of them become intermediate objects first.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::PublishAttempt;

use crate::failure::optional;
use crate::{AT_ONCE, Failure, ObjectInfo, ObjectService};

/// Makes the concatenation of any number of objects another one.
///
/// The intermediate objects lie beside the staged ones. After a failure they stay, for the next attempt or for the purge.
pub(crate) async fn join(
    service: &Arc<dyn ObjectService>,
    sources: &[ObjectInfo],
    key: &str,
    attempt: PublishAttempt,
) -> Result<(), Failure> {
    let most = service.bucket().profile.most_sources;
    // A large group keeps the store busy by itself.
    let groups_at_once = (AT_ONCE * 32 / most).clamp(1, AT_ONCE);

    let mut sources = sources.to_vec();
    let mut intermediate = Vec::new();
    while sources.len() > most {
        let mut joins = Vec::new();
        for group in sources.chunks(most) {
            joins.push(join_group(service, group, attempt));
        }
        let joined = stream::iter(joins).buffered(groups_at_once);
        sources = joined.try_collect::<Vec<_>>().await?;
        intermediate.extend(sources.iter().map(|object| object.key.clone()));
    }
    Arc::clone(service).join(&sources, key, attempt).await?;

    if !intermediate.is_empty()
        && let Err(failure) = service.delete_all(&intermediate).await
    {
        let error = failure.into_error();
        tracing::warn!(%error, "could not remove temporary objects of a large upload; the periodic purge of uploads removes them");
    }
    Ok(())
}

/// The segments of a sealed upload never change, so the first of a group and its size name its content.
async fn join_group(
    service: &Arc<dyn ObjectService>,
    group: &[ObjectInfo],
    attempt: PublishAttempt,
) -> Result<ObjectInfo, Failure> {
    let size: u64 = group.iter().map(|source| source.size).sum();
    let key = format!("{}.{size}", group[0].key);

    if attempt == PublishAttempt::Again
        && let Some(joined) = optional(service.head(&key).await)?
        && joined.size == size
    {
        return Ok(joined);
    }

    Arc::clone(service).join(group, &key, attempt).await?;
    service.head(&key).await
}
