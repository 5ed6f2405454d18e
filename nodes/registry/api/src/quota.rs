//! The answer to a push beyond a quota: clients show its message, so that has the remedy.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{RegistryError, SpaceUsage};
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
    let mut message = refusal.to_string();
    message.push_str(". Delete images by digest, or ask for a higher quota");
    let viewer = Viewer::of(api, request);
    let visible = refusal.report.largest_first().into_iter();
    let largest: Vec<_> = visible
        .filter(|(name, _)| viewer.may_read(Some(name)))
        .take(NAMED)
        .collect();
    if let Some((name, usage)) = largest.first() {
        let sizes = largest
            .iter()
            .map(|(name, it)| format!("{name} ({})", format_size(it.bytes)));
        let _infallible = write!(
            message,
            ". Largest repositories: {}",
            sizes.collect::<Vec<_>>().join(", ")
        );
        let oldest = Box::pin(oldest_tags(api, name, usage)).await;
        if !oldest.is_empty() {
            let _infallible = write!(message, ". Oldest tags of {name}: {}", oldest.join(", "));
        }
    }
    match timeout(SEARCH_TIME, Box::pin(untagged(api, &largest))).await {
        Ok(Ok(untagged)) => message.push_str(&untagged),
        Ok(Err(_)) | Err(_) => {
            message.push_str(". `roadstead usage --untagged` lists images without a tag");
        }
    }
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
    let tags = read_tags(store, &name).await?.into_iter().filter_map(|it| {
        let (tag, digest, modified) = it.valid()?;
        Some((records.push_time((&name, &tag, &digest), modified), tag))
    });
    let mut tags: Vec<_> = tags.collect();
    tags.sort_unstable();
    let oldest = tags.iter().filter(|(_, tag)| {
        subject_of(tag).is_none() && registry.content.tags.check_deletable(&name, tag).is_ok()
    });
    Ok(oldest.take(NAMED).map(|(_, tag)| tag.to_string()).collect())
}

/// Names the unused images of the first repository that has some: no list of tags leads to them, as to the platforms of
/// a deleted index.
async fn untagged(api: &Api, largest: &[(&Name, &SpaceUsage)]) -> Result<String, RegistryError> {
    let _turn = api.untagged_searches.acquire().await;
    let reader = api.registry.content.image_reader();
    for (name, usage) in largest {
        if usage.manifests > SEARCHED_MANIFESTS {
            return Err(RegistryError::Busy("the repository has too many manifests"));
        }
        let read = reader.read(name).await?;
        let mut images = read.untagged();
        images.retain(|it| matches!(it.state, Hold::Unused | Hold::Released));
        if images.is_empty() || read.is_damaged {
            continue;
        }
        let named = images
            .iter()
            .take(NAMED_UNTAGGED)
            .map(|it| it.digest.as_str());
        let mut text = format!(
            ". Untagged images of {name}: {}",
            named.collect::<Vec<_>>().join(", ")
        );
        if images.len() > NAMED_UNTAGGED {
            let _infallible = write!(text, ", and {} more", images.len() - NAMED_UNTAGGED);
        }
        return Ok(text);
    }
    Ok(String::new())
}
