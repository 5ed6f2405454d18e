//! Offers the images that clients have read through, or that are wanted again, until they are stored with their signatures and referrers.

use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::time::Duration;

use roadstead_content::RegistryError;
use roadstead_journal::ActivityWatch;
use roadstead_oci::{Digest, Reference, Tag};
use roadstead_storage_driver::StorePath;
use tokio::time::{Instant, sleep, timeout};

use crate::inbox::Inbox;
use crate::listed_offers::Comparison;
use crate::listing::{ListedImage, ListedRepository, Listing};
use crate::offer::{Offer, Offered};
use crate::record::{ImageKey, Key};
use crate::rules::Selection;
use crate::status::SourceKind;
use crate::version::Target;
use crate::wanted;
use crate::writer::ReplicationWriter;

/// Each look lists one directory of the storage.
const INTERVAL: Duration = Duration::from_secs(2);

/// While nothing is wanted, since buckets charge for requests. Only reads at other nodes wait this long.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// A failed look-up at the peer is repeated after this time.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The reason why a wanted digest is not examined again yet.
enum Wait {
    Copies(Vec<ImageKey>),
    Retry(Instant),
}

/// Never returns.
pub(super) async fn follow(writer: &ReplicationWriter, inbox: &Inbox) {
    let mut waits = HashMap::new();
    let mut added = inbox.site.read_through.wanted.added.subscribe();
    let mut awaited = inbox.site.read_through.wanted.awaited.subscribe();
    let mut watch = ActivityWatch::default();
    loop {
        let _or_elapsed = timeout(INTERVAL, awaited.changed()).await;
        waits.retain(|_, wait| match wait {
            Wait::Copies(images) => images.iter().any(|it| inbox.queue.lock().is_copying(it)),
            Wait::Retry(at) => Instant::now() < *at,
        });
        if let Err(error) = Box::pin(examine(writer, inbox, &mut waits)).await {
            tracing::warn!(%error, "replication: could not read or remove the digests that were read through, and keeps trying");
            sleep(RETRY_PAUSE).await;
            continue;
        }
        let mut is_idle = waits.is_empty();
        while is_idle {
            is_idle = timeout(IDLE_INTERVAL, added.changed()).await.is_err()
                && !writer.is_due(&mut watch, ActivityWatch::ROUTINE).await;
        }
    }
}

async fn examine(
    writer: &ReplicationWriter,
    inbox: &Inbox,
    waits: &mut HashMap<StorePath, Wait>,
) -> Result<(), RegistryError> {
    let (peer, store) = (&inbox.peer, &writer.backend().store);
    let mut paths = wanted::paths(&**store, &peer.name).await?;
    paths.retain(|it| !waits.contains_key(it));
    let mut settled: HashSet<StorePath> = paths.iter().cloned().collect();
    let listing = Listing::new(peer, store);
    for (name, files) in wanted::read(&**store, paths).await? {
        let Some(selection) = peer.rules.of_local(&name) else {
            continue;
        };
        let listed = listing.repository(&selection).await;
        for (path, key) in files {
            let copy = WantedCopy {
                writer,
                inbox,
                listing: &listing,
                selection: &selection,
            };
            let offered = match &key {
                Key::Manifest(digest) => Box::pin(copy.offer_all(&listed, digest)).await,
                Key::Tag(tag) => Box::pin(copy.offer_tag(&listed, tag)).await,
            };
            let wait = match offered {
                Ok(missing) if missing.is_empty() => continue,
                Ok(missing) => Wait::Copies(missing),
                Err(error) => {
                    tracing::warn!(peer = %peer.name, repository = %name, reference = %key, %error, "replication: could not look up an image that was read through, and keeps trying");
                    Wait::Retry(Instant::now() + RETRY_PAUSE)
                }
            };
            settled.remove(&path);
            waits.insert(path, wait);
        }
    }
    for path in settled {
        store.remove_if_exists(&path).await?;
    }
    Ok(())
}

struct WantedCopy<'a> {
    writer: &'a ReplicationWriter,
    inbox: &'a Inbox,
    listing: &'a Listing<'a>,
    selection: &'a Selection<'a>,
}

impl WantedCopy<'_> {
    /// Offers the tag as a listing would. Returns it if it is being copied.
    async fn offer_tag(
        &self,
        listed: &Result<ListedRepository<'_>, String>,
        tag: &Tag,
    ) -> Result<Vec<ImageKey>, Box<dyn Error + Send + Sync>> {
        // A feed has every tag, with its version.
        if self.inbox.source() == SourceKind::Feed {
            return Ok(Vec::new());
        }

        let listed = listed.as_ref().map_err(String::clone)?;
        let comparison = Comparison::new(self.listing, self.selection, self.inbox);
        comparison.one_tag(listed, tag).await?;

        let image = (self.selection.local.clone(), Key::Tag(tag.clone()));
        let is_copying = self.inbox.queue.lock().is_copying(&image);
        Ok(Vec::from_iter(is_copying.then_some(image)))
    }

    /// Offers the image, or its attachments once it is here. Returns what is missing.
    async fn offer_all(
        &self,
        listed: &Result<ListedRepository<'_>, String>,
        digest: &Digest,
    ) -> Result<Vec<ImageKey>, Box<dyn Error + Send + Sync>> {
        if let Some(missing) = self.offer(ListedImage::new(None, digest)).await? {
            return Ok(vec![missing]);
        }
        let (name, mut missing) = (&self.selection.local, Vec::new());
        if self.inbox.site.has_manifest(name, digest).await? {
            let remote = self.selection.remote.clone();
            let from = self.inbox.peer.repository(remote, name.clone());
            if let Err(error) = self.inbox.site.copier.parts(&from, digest).await {
                tracing::warn!(peer = %from.peer.name, repository = %name, %digest, %error, "replication: could not copy the missing parts of a stored image");
            }
            let listed = listed.as_ref().map_err(String::clone)?;
            for attached in listed.attachments(digest).await? {
                missing.extend(self.offer(attached).await?);
            }
        }
        Ok(missing)
    }

    /// `None` if it is stored, was deleted here, or is gone at the peer.
    async fn offer(&self, listed: ListedImage) -> Result<Option<ImageKey>, RegistryError> {
        let (inbox, Selection { local, remote, .. }) = (self.inbox, self.selection);
        let key = listed.key();
        let image = (local.clone(), key.clone());
        if self.writer.read_link(&image).await?.is_some() {
            return Ok(None);
        }
        let reference = Reference::Digest(listed.digest.clone());
        // The copy reports a failure of the peer.
        if let Ok(None) = self.listing.resolve(remote, &reference).await {
            tracing::warn!(peer = %inbox.peer.name, image = %key.in_repository(local), "replication: an image that was read through is gone at the peer, and is not copied");
            return Ok(None);
        }
        // A client may just have deleted the link.
        Box::pin(self.writer.record_pending()).await?;
        let change = match (inbox.site.records.get(local, &key).state.target, listed.tag) {
            (Target::Deleted, _) => return Ok(None),
            (_, None) => Offered::Wanted(listed.image),
            // A feed has every tag, with its version.
            (Target::Lost, Some(_))
                if inbox.source() != SourceKind::Feed && listed.digest != listed.image =>
            {
                Offered::Listed(listed.digest)
            }
            (_, Some(_)) => return Ok(None),
        };
        if !inbox.queue.lock().is_copying(&image) {
            let remote = remote.clone();
            inbox.queue.lock().remove(&image);
            inbox.offer(Offer {
                remote,
                key,
                change,
            });
        }
        Ok(Some(image))
    }
}
