//! The answer to a push beyond a quota: clients show its message, so that has the remedy.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_content::{Content, RegistryError};
use roadstead_images::{RepositoryImages, SpaceUsage};
use roadstead_oci::{ErrorCode, Name, Tag};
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

/// More tags are not read: they take tens of megabytes.
const SEARCHED_TAGS: usize = 150_000;

/// The largest repositories of a quota that a client may see, the largest first.
type LargestRepositories = Vec<RepositoryUsage>;

struct RepositoryUsage {
    name: Name,
    usage: SpaceUsage,
}

/// The advice about the space that no tag holds.
struct UntaggedAdvice {
    sentences: Vec<String>,
    /// That space in the largest repository.
    bytes_in_largest: u64,
}

/// Sorts by the time of the push, and then by name. A tag of unknown age comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PushedTag {
    pushed: Option<SystemTime>,
    tag: Tag,
}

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

    // The sizes of a quota tell of all its repositories, and which layers they have.
    let viewer = Viewer::of(api, request);
    let mut repositories = refusal.report.repositories.keys();
    let shows_sizes = repositories.all(|name| viewer.may_read(Some(name)));

    let (exceeded, detail) = if shows_sizes {
        let detail = json!({
            "prefix": refusal.prefix,
            "used": refusal.used,
            "limit": refusal.limit,
            "needed": refusal.needed,
        });
        (refusal.to_string(), detail)
    } else {
        let exceeded = format!("quota of {} exceeded", refusal.prefix);
        (exceeded, json!({"prefix": refusal.prefix}))
    };

    let mut sentences = vec![format!(
        "{exceeded}. Delete images by digest, or ask for a higher quota"
    )];
    if shows_sizes && refusal.unfinished > refusal.used / 100 {
        let size = format_size(refusal.unfinished);
        sentences.push(format!(
            "{size} belongs to pushes without a manifest, and is free after a garbage collection"
        ));
    }

    let visible = refusal
        .report
        .largest_first()
        .into_iter()
        .filter(|(name, _)| viewer.may_read(Some(name)));
    let largest: LargestRepositories = visible
        .take(NAMED)
        .map(|(name, usage)| RepositoryUsage {
            name: name.clone(),
            usage: *usage,
        })
        .collect();
    if !largest.is_empty() {
        let sizes: Vec<_> = largest
            .iter()
            .map(|RepositoryUsage { name, usage }| format!("{name} ({})", format_size(usage.bytes)))
            .collect();
        sentences.push(format!("Largest repositories: {}", sizes.join(", ")));
    }

    sentences.extend(Box::pin(advice(api, largest)).await);

    Err(ErrorResponse::new(ErrorCode::Denied, detail).with_message(&sentences.join(". ")))
}

async fn advice(api: &Api, largest: LargestRepositories) -> Vec<String> {
    // The key has the version of each repository, so that a change ends the reuse of the advice.
    let quotas = &api.registry.content.quotas;
    let key = largest
        .iter()
        .map(|RepositoryUsage { name, .. }| (name.clone(), quotas.version_of(name)))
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
    let searching = Box::pin(untagged_advice(&registry.content, &largest));
    let searched = timeout(SEARCH_TIME, searching).await.ok().flatten();
    let UntaggedAdvice {
        mut sentences,
        bytes_in_largest,
    } = searched.unwrap_or_else(|| UntaggedAdvice {
        sentences: vec![HINT.to_owned()],
        bytes_in_largest: 0,
    });

    // Tags are offered only if they hold most of the space.
    if let Some(RepositoryUsage { name, usage }) = largest.first()
        && bytes_in_largest <= usage.bytes / 2
    {
        let oldest = Box::pin(oldest_tags(&registry, name)).await?;
        if !oldest.is_empty() {
            sentences.insert(0, format!("Oldest tags of {name}: {}", oldest.join(", ")));
        }
    }
    Ok(sentences)
}

/// The oldest tags of images that may be deleted.
async fn oldest_tags(registry: &Registry, name: &Name) -> Result<Vec<String>, RegistryError> {
    let store = &*registry.content.backend.store;
    let tag_count = tag_names(store, name, None, SEARCHED_TAGS + 1).await?.len();
    if tag_count > SEARCHED_TAGS {
        return Ok(Vec::new());
    }

    let records = &registry.records;
    let _or_last_reading = records.refresh().await;
    let journal = &registry.content.backend.journal;
    let history = journal.present_tags(name).await;
    let entries = read_tags(store, name).await?;

    let mut tags: Vec<_> = entries
        .into_iter()
        .filter_map(|entry| {
            let (tag, digest, modified) = entry.valid()?;
            let pushed = records.push_time(&history, (&tag, &digest), modified);
            Some(PushedTag { pushed, tag })
        })
        .collect();
    tags.sort_unstable();

    let deletable = tags.iter().map(|pushed| &pushed.tag).filter(|tag| {
        let is_attachment = subject_of(tag).is_some();
        !is_attachment && registry.content.tags.check_deletable(name, tag).is_ok()
    });
    Ok(deletable.take(NAMED).map(ToString::to_string).collect())
}

/// Searches the repositories until one has unused images. `None` if a reading fails, or the largest is not searched.
async fn untagged_advice(content: &Content, largest: &[RepositoryUsage]) -> Option<UntaggedAdvice> {
    let reader = content.image_reader();
    let mut sentences = Vec::new();
    let mut bytes_in_largest = None;

    for RepositoryUsage { name, usage } in largest {
        if usage.manifests > SEARCHED_MANIFESTS {
            break;
        }

        let images = reader.read(name).await.ok()?;
        let held = content.quotas.held_bytes(&images)?;
        if bytes_in_largest.is_none() {
            bytes_in_largest = Some(held.sum() - held.tagged);
        }

        let holds = [
            (held.in_use, "in use (retention.inuse)"),
            (held.restorable, "restorable (undo)"),
        ];
        for (bytes, hold) in holds {
            if bytes > 0 {
                let size = format_size(bytes);
                sentences.push(format!("{size} of {name} is untagged, but {hold}"));
            }
        }

        if let Some(unused) = unused_digests(&images) {
            sentences.push(format!("Untagged images of {name}: {unused}"));
            break;
        }
    }

    Some(UntaggedAdvice {
        sentences,
        bytes_in_largest: bytes_in_largest?,
    })
}

/// No list of tags leads to these images, as to the platforms of a deleted index.
fn unused_digests(images: &RepositoryImages) -> Option<String> {
    let mut unused = images.untagged();
    unused.retain(|image| image.state.hold == Hold::Unused);

    // A damaged tag or manifest could refer to any of them, so none is offered for deletion.
    if unused.is_empty() || images.is_damaged {
        return None;
    }

    let mut named: Vec<_> = unused
        .iter()
        .take(NAMED_UNTAGGED)
        .map(|image| image.digest.to_string())
        .collect();
    if unused.len() > NAMED_UNTAGGED {
        named.push(format!("and {} more", unused.len() - NAMED_UNTAGGED));
    }
    Some(named.join(", "))
}
