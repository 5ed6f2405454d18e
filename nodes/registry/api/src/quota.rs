//! The answer to a push beyond a quota: clients show its message, so that has the remedy.

use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{Content, RegistryError, RepositoryImages, SpaceUsage};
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

/// Pipelines repeat a refused push. The advice is read again after this time, or when the repositories have changed.
const ADVICE_VALID_FOR: Duration = Duration::from_mins(10);

const HINT: &str = "`roadstead usage --untagged` lists images without a tag";

/// The largest repositories of a quota that a client may see.
type LargestRepositories = Vec<(Name, SpaceUsage)>;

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
    if refusal.unfinished > refusal.used / 100 {
        let size = format_size(refusal.unfinished);
        sentences.push(format!(
            "{size} belongs to pushes without a manifest, and is free after a garbage collection"
        ));
    }

    let viewer = Viewer::of(api, request);
    let visible = refusal
        .report
        .largest_first()
        .into_iter()
        .filter(|(name, _)| viewer.may_read(Some(name)));
    let largest: LargestRepositories = visible
        .take(NAMED)
        .map(|(name, usage)| (name.clone(), *usage))
        .collect();
    if !largest.is_empty() {
        let sizes = largest
            .iter()
            .map(|(name, usage)| format!("{name} ({})", format_size(usage.bytes)));
        sentences.push(format!(
            "Largest repositories: {}",
            sizes.collect::<Vec<_>>().join(", ")
        ));
    }
    sentences.extend(Box::pin(advice(api, largest)).await);

    let detail = json!({"prefix": refusal.prefix, "used": refusal.used, "limit": refusal.limit, "needed": refusal.needed});
    Err(ErrorResponse::new(ErrorCode::Denied, detail).with_message(&sentences.join(". ")))
}

async fn advice(api: &Api, largest: LargestRepositories) -> Vec<String> {
    let quotas = &api.registry.content.quotas;
    let key = largest
        .iter()
        .map(|(name, _)| (name.clone(), quotas.version_of(name)))
        .collect();
    let read = Box::pin(read_advice(Arc::clone(&api.registry), largest));

    let is_recent = |reading: &Reading<_>| reading.age() < ADVICE_VALID_FOR;
    match api
        .quota_advice
        .read_unless(&key, is_recent, SEARCH_TIME + Freshness::WAIT, read)
        .await
    {
        Ok(Some(reading)) => reading.value.to_vec(),
        _late_or_failed => vec![HINT.to_owned()],
    }
}

async fn read_advice(
    registry: Arc<Registry>,
    largest: LargestRepositories,
) -> Result<Vec<String>, RegistryError> {
    let searched = timeout(SEARCH_TIME, Box::pin(untagged(&registry.content, &largest))).await;
    let (mut sentences, untagged_bytes) = searched
        .ok()
        .flatten()
        .unwrap_or_else(|| (vec![HINT.to_owned()], 0));

    // Tags are offered only if they hold most of the space.
    if let Some((name, _)) = largest
        .first()
        .filter(|(_, usage)| untagged_bytes <= usage.bytes / 2)
    {
        let oldest = Box::pin(oldest_tags(&registry, name)).await?;
        if !oldest.is_empty() {
            sentences.insert(0, format!("Oldest tags of {name}: {}", oldest.join(", ")));
        }
    }
    Ok(sentences)
}

/// Those of images that may be deleted.
async fn oldest_tags(registry: &Registry, name: &Name) -> Result<Vec<String>, RegistryError> {
    let (store, records) = (&*registry.content.backend.store, &registry.records);
    let names = tag_names(store, name, None, SEARCHED_TAGS + 1);
    if names.await?.len() > SEARCHED_TAGS {
        return Ok(Vec::new());
    }
    let _or_last_reading = records.refresh().await;
    let journal = &registry.content.backend.journal;
    let history = journal.present_tags(name).await;
    let tags = read_tags(store, name).await?.into_iter().filter_map(|it| {
        let (tag, digest, modified) = it.valid()?;
        Some((records.push_time(&history, (&tag, &digest), modified), tag))
    });
    let mut tags: Vec<_> = tags.collect();
    tags.sort_unstable();
    let oldest = tags.iter().filter(|(_, tag)| {
        subject_of(tag).is_none() && registry.content.tags.check_deletable(name, tag).is_ok()
    });
    Ok(oldest.take(NAMED).map(|(_, tag)| tag.to_string()).collect())
}

/// Sentences about the space that no tag holds, and its bytes in the first repository.
async fn untagged(content: &Content, largest: &[(Name, SpaceUsage)]) -> Option<(Vec<String>, u64)> {
    let (reader, mut sentences, mut first) = (content.image_reader(), Vec::new(), None);
    let is_searched = |(_, usage): &&(_, SpaceUsage)| usage.manifests <= SEARCHED_MANIFESTS;
    for (name, _) in largest.iter().take_while(is_searched) {
        let read = reader.read(name).await.ok()?;
        let bytes = content.quotas.held_bytes(&read)?;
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
    images.retain(|it| it.state.hold == Hold::Unused);
    let named = images.iter().take(NAMED_UNTAGGED);
    let mut named: Vec<_> = named.map(|it| it.digest.to_string()).collect();
    if images.len() > NAMED_UNTAGGED {
        named.push(format!("and {} more", images.len() - NAMED_UNTAGGED));
    }
    (!named.is_empty() && !read.is_damaged).then(|| named.join(", "))
}
