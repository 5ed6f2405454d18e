//! The answer to a push beyond a quota: clients show its message, so that has the remedy.

use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{RegistryError, RepositoryImages, SpaceUsage};
use roadstead_oci::{ErrorCode, Name};
use roadstead_repository::{Hold, read_tags, tag_names};
use roadstead_tag_rules::subject_of;
use roadstead_util::{Freshness, Reading, format_size};
use serde_json::json;
use tokio::time::timeout;

use crate::error::ErrorResponse;
use crate::registry::Registry;
use crate::request::ApiRequest;
use crate::state::Api;
use crate::visibility::Viewer;

/// Repositories, and tags of the largest one, in the message.
const NAMED: usize = 3;

/// Untagged images in the message: enough for the platforms of most indexes.
const NAMED_UNTAGGED: usize = 8;

/// The search for them reads each manifest of a repository: so it has a time, and a number of manifests, at most.
const SEARCH_TIME: Duration = Duration::from_secs(3);
const SEARCHED_MANIFESTS: usize = 10_000;

/// Up to so many tags are read for each message. For more, a recent reading is enough.
const FEW_TAGS: usize = 10_000;
const RECENT: Duration = Duration::from_mins(1);

/// More tags are not read: they take tens of megabytes.
const SEARCHED_TAGS: usize = 150_000;

/// Adds what the client could delete, as far as it may see it. Other results stay as they are.
pub(crate) async fn explained<T>(
    api: &Api,
    request: &ApiRequest,
    result: Result<T, RegistryError>,
) -> Result<T, ErrorResponse> {
    let refusal = match result {
        Err(RegistryError::QuotaExceeded(refusal)) => refusal,
        other => return Ok(other?),
    };
    api.registry.metrics.quota_refused(&refusal.prefix);
    let mut sentences = vec![format!(
        "{refusal}. Delete images by digest, or ask for a higher quota"
    )];
    let viewer = Viewer::of(api, request);
    let visible = refusal.report.largest_first().into_iter();
    let largest: Vec<_> = visible
        .filter(|(name, _)| viewer.may_read(Some(name)))
        .take(NAMED)
        .collect();
    let searched = timeout(SEARCH_TIME, Box::pin(untagged(api, &largest))).await;
    let (untagged, untagged_bytes) = searched.ok().flatten().unwrap_or_else(|| {
        let hint = "`roadstead usage --untagged` lists images without a tag";
        (vec![hint.to_owned()], 0)
    });
    if let Some((name, usage)) = largest.first() {
        let sizes = largest.iter();
        let sizes = sizes.map(|(name, it)| format!("{name} ({})", format_size(it.bytes)));
        let sizes = sizes.collect::<Vec<_>>().join(", ");
        sentences.push(format!("Largest repositories: {sizes}"));
        // Tags are offered only if they hold most of the space.
        let oldest = Box::pin(oldest_tags(api, name, usage)).await;
        if !oldest.is_empty() && untagged_bytes <= usage.bytes / 2 {
            sentences.push(format!("Oldest tags of {name}: {}", oldest.join(", ")));
        }
    }
    let message = [sentences, untagged].concat().join(". ");
    let detail = json!({"prefix": refusal.prefix, "used": refusal.used, "limit": refusal.limit, "needed": refusal.needed});
    Err(ErrorResponse::new(ErrorCode::Denied, detail).with_message(&message))
}

/// Those of images that may be deleted. Empty if the store cannot tell them soon enough.
async fn oldest_tags(api: &Api, name: &Name, usage: &SpaceUsage) -> Arc<Vec<String>> {
    let suffices = |it: &Reading<_>| usage.tags > FEW_TAGS && (it.age() < RECENT || it.is_fresh());
    let read = Box::pin(read_oldest_tags(Arc::clone(&api.registry), name.clone()));
    let known = &api.oldest_tags;
    let reading = known.read_unless(name, suffices, Freshness::WAIT, read);
    let reading = reading.await.ok().flatten();
    reading.map(|it| Arc::clone(&it.value)).unwrap_or_default()
}

async fn read_oldest_tags(
    registry: Arc<Registry>,
    name: Name,
) -> Result<Vec<String>, RegistryError> {
    let (store, records) = (&*registry.content.backend.store, &registry.records);
    let names = tag_names(store, &name, None, SEARCHED_TAGS + 1);
    if names.await?.len() > SEARCHED_TAGS {
        return Ok(Vec::new());
    }
    let _or_last_reading = records.refresh().await;
    let journal = &registry.content.backend.journal;
    let history = journal.push_times(&name, None).await;
    let tags = read_tags(store, &name).await?.into_iter().filter_map(|it| {
        let (tag, digest, modified) = it.valid()?;
        Some((records.push_time(&history, (&tag, &digest), modified), tag))
    });
    let mut tags: Vec<_> = tags.collect();
    tags.sort_unstable();
    let oldest = tags.iter().filter(|(_, tag)| {
        subject_of(tag).is_none() && registry.content.tags.check_deletable(&name, tag).is_ok()
    });
    Ok(oldest.take(NAMED).map(|(_, tag)| tag.to_string()).collect())
}

/// Sentences about the space that no tag holds, and its bytes in the first repository.
async fn untagged(api: &Api, largest: &[(&Name, &SpaceUsage)]) -> Option<(Vec<String>, u64)> {
    let _turn = api.untagged_searches.acquire().await;
    let content = &api.registry.content;
    let (reader, mut sentences, mut first) = (content.image_reader(), Vec::new(), None);
    let is_searched = |it: &&(_, &SpaceUsage)| it.1.manifests <= SEARCHED_MANIFESTS;
    for (name, _) in largest.iter().take_while(is_searched) {
        let read = reader.read(name).await.ok()?;
        let bytes = content.quotas.untagged_bytes(&read).await?;
        first.get_or_insert_with(|| bytes.sum() - bytes.tagged);
        let holds = [
            (bytes.in_use, "in use (retention.inuse)"),
            (bytes.restorable, "restorable (undo)"),
        ];
        for (bytes, hold) in holds.into_iter().filter(|it| it.0 > 0) {
            let size = format_size(bytes);
            sentences.push(format!("{size} of {name} is untagged, but {hold}"));
        }
        if let Some(unused) = unused(&read) {
            sentences.push(format!("Untagged images of {name}: {unused}"));
            break;
        }
    }
    Some((sentences, first?))
}

/// No list of tags leads to these images, as to the platforms of a deleted index.
fn unused(read: &RepositoryImages) -> Option<String> {
    let mut images = read.untagged();
    images.retain(|it| matches!(it.state, Hold::Unused | Hold::Released));
    let named = images.iter().take(NAMED_UNTAGGED);
    let mut named: Vec<_> = named.map(|it| it.digest.to_string()).collect();
    if images.len() > NAMED_UNTAGGED {
        named.push(format!("and {} more", images.len() - NAMED_UNTAGGED));
    }
    (!named.is_empty() && !read.is_damaged).then(|| named.join(", "))
}
