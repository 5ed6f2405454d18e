//! `roadstead replication fetch`: finds what this site lacks of an image or a repository, and has the leader copy it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_commands::{ImageName, Request};
use roadstead_journal::Activity;
use roadstead_oci::Reference;
use roadstead_storage_driver::{Driver, StoreError};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Difference, StoredImages, repository};
use crate::listing::{ListedImage, Listing};
use crate::peer::Peer;
use crate::record::Key;
use crate::rules::TagChoice;
use crate::status::PeerStatus;
use crate::wanted;

/// Each look reads the tags of the repository.
const PAUSE: Duration = Duration::from_millis(500);

/// The time that the comparison gets at least, so that a short timeout still starts the copies; and that of the search for causes.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Serialize)]
pub struct Fetched {
    pub peer: String,
    /// The tags and manifests that have arrived.
    #[serde(rename = "fetched")]
    pub count: usize,
    pub differences: Vec<Difference>,
    /// Why images were not compared, or have not arrived.
    pub failures: Vec<String>,
    /// The first images that were left out since the peer blocks them.
    pub blocked: BTreeSet<String>,
}

/// `send` carries a command to the leader.
///
/// Without a `deadline` it only starts the copies. `None` if the peer's rules do not select the image, or the peer lacks it.
pub async fn fetch(
    peer: &Peer,
    store: &Arc<dyn Driver>,
    image: &ImageName,
    deadline: Option<Instant>,
    send: impl AsyncFn(Request) -> Result<(), String>,
) -> Result<Option<Fetched>, String> {
    let Some(selection) = peer.rules.of_local(&image.repository) else {
        return Ok(None);
    };
    let (listing, mut fetched) = (Listing::new(peer, store), Fetched::default());
    let stored = StoredImages::new(&listing, &selection, true);
    let starting = Box::pin(async {
        let finding = Box::pin(lacking(&stored, image, &mut fetched.failures));
        let lacking = peer.unless_frozen(finding).await??;
        ask_leader(&stored, lacking.as_deref().unwrap_or_default(), send).await?;
        Ok::<_, String>(lacking)
    });
    let limit = deadline.map_or(Duration::MAX, |it| GRACE.max(it - Instant::now()));
    let late = "the comparison or the registry's response took too long; raise --timeout, or name one image";
    let Some(lacking) = timeout(limit, starting).await.or(Err(late))?? else {
        return fetched.failures.pop().map_or(Ok(None), Err);
    };
    (fetched.peer, fetched.differences) = (peer.name.clone(), lacking);
    if let Some(deadline) = deadline {
        if let Ok(waited) = timeout_at(deadline, Box::pin(fetched.wait(&stored))).await {
            waited?;
        } else if let Ok(Err(cause)) = timeout(GRACE, fetched.add_causes(&**store)).await {
            fetched.failures.push(cause);
        }
    }
    fetched.blocked = listing.blocked.into_inner();
    Ok(Some(fetched))
}

impl Fetched {
    async fn wait(&mut self, stored: &StoredImages<'_>) -> Result<(), String> {
        while !self.differences.iter().all(Difference::is_other_image) {
            sleep(PAUSE).await;
            let listed = |it: &Difference| ListedImage::new(it.key.tag().cloned(), &it.digest);
            let left = check(stored, self.differences.iter().map(listed).collect()).await?;
            self.count += self.differences.len() - left.len();
            self.differences = left;
        }
        Ok(())
    }

    /// Adds what the leader knows. It cannot save its status in a full storage, so a write is tried, too.
    async fn add_causes(&mut self, store: &dyn Driver) -> Result<(), String> {
        let status = PeerStatus::saved(store, &self.peer).await?;
        self.failures.extend(status.error);
        for it in status.failures {
            if self.differences.iter().any(|left| left.image == it.image) {
                self.failures.push(format!("{}: {}", it.image, it.error));
            }
        }
        store
            .check_writes()
            .await
            .map_err(|error| error.to_string())
    }
}

/// In a repository, an image that fails does not hold up the others.
async fn lacking(
    stored: &StoredImages<'_>,
    image: &ImageName,
    failures: &mut Vec<String>,
) -> Result<Option<Vec<Difference>>, String> {
    let (listing, selection) = (stored.listing, stored.selection);
    let Some(reference) = &image.reference else {
        let kept = listing.peer.kept_images(&**listing.store).await?;
        let kept = kept.and_then(|mut it| it.remove(&selection.remote));
        let found = repository(stored, None, kept.unwrap_or_default(), failures).await?;
        let exists = found.tags + found.untagged + listing.blocked.lock().len() > 0;
        return Ok(exists.then_some(found.differences));
    };
    if matches!(reference, Reference::Tag(tag) if selection.tag(tag) == TagChoice::Skip) {
        return Ok(None);
    }
    let resolved = listing.resolve(&selection.remote, reference).await;
    let Some(resolved) = resolved.map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let listed = listing.repository(selection).await?;
    let mut images = listed.attachments(&resolved.digest).await?;
    let tag = Key::from(reference.clone()).tag().cloned();
    images.push(ListedImage::new(tag, &resolved.digest));
    check(stored, images).await.map(Some)
}

async fn check(
    stored: &StoredImages<'_>,
    images: Vec<ListedImage>,
) -> Result<Vec<Difference>, String> {
    let (here, mut failures) = (stored.tags().await?, Vec::new());
    let found = stored.differences(images, &here, &mut failures).await;
    failures.pop().map_or(Ok(found), Err)
}

/// The feed or the next listing brings the tags. Digests, and the images of stored tags, need a file, as after a read-through.
/// A tag with another image stays as it is.
async fn ask_leader(
    stored: &StoredImages<'_>,
    all: &[Difference],
    send: impl AsyncFn(Request) -> Result<(), String>,
) -> Result<(), String> {
    let lacking = || all.iter().filter(|it| !it.is_other_image());
    if lacking().next().is_none() {
        return Ok(());
    }
    let (store, peer) = (&**stored.listing.store, &stored.listing.peer.name);
    let (name, here) = (&stored.selection.local, stored.tags().await?);
    let references = lacking().flat_map(|it| [it.key.to_string(), it.digest.to_string()]);
    let fetch = Request::Fetch {
        repository: name.clone(),
        references: references.collect(),
    };
    send(fetch).await?;
    let by_digest = lacking().filter(|it| it.key.tag().is_none_or(|tag| here.contains_key(tag)));
    let files = by_digest.map(|it| wanted::file(peer, name, &it.digest));
    let files: Result<Vec<_>, StoreError> = files.collect();
    let saved = async { store.put(files?).await }.await;
    Activity::default().announce(store).await;
    saved.map_err(|error| format!("could not queue the copies: {error}"))
}
