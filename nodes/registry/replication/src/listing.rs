//! Finds a peer's images by the distribution API alone: the catalog, lists of tags, `HEAD`, and referrers.

mod evidence;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_images::ManifestReader;
use roadstead_oci::{Descriptor, Digest, Manifest, MediaType, Name, Reference, Tag};
use roadstead_storage_driver::{Driver, layout};
use roadstead_tag_rules::subject_of;
use roadstead_upstream::{PullError, PullIdentity, ResolvedManifest};

use crate::copy::may_be_manifest;
use crate::peer::Peer;
use crate::record::Key;
use crate::rules::{Selection, TagChoice};
pub(crate) use evidence::{Arrivals, Evidence};

/// The response to `/v2/_roadstead/replication/product` of a Roadstead that lacks only the `replication` section for a feed.
pub const PRODUCT: &str = "Roadstead";

/// Requests to the peer at a time: fewer than one client sends for a pull.
const AT_ONCE: usize = 8;

/// Responses with status 429 for one request, each followed by the pause that the peer asks for.
const RATE_LIMITS: usize = 8;

/// Manifests in and around one image at most. An index for thirty platforms with all attestations has some hundred.
const RELATED: usize = 5000;

/// Manifests that are visited in one repository: about a hundred megabytes.
const MOST_VISITED: usize = 1_000_000;

/// The specification's limit for manifests.
const INDEX_BYTES: usize = 4 << 20;

/// Part of the message with which a Roadstead refuses a digest in `access.blocked`, and the images that a command names.
const BLOCKED: &str = " is blocked in this registry";
const NAMED_BLOCKED: usize = 100;

/// One listing of a peer.
#[derive(Debug)]
pub(crate) struct Listing<'a> {
    pub(crate) peer: &'a Peer,
    pub(crate) store: &'a Arc<dyn Driver>,
    /// The images that were left out since the peer blocks them.
    pub(crate) blocked: Mutex<BTreeSet<String>>,
    pub(crate) reader: ManifestReader,
    /// The peer as a whole does not respond, so the remaining requests would each wait in vain.
    outage: OnceLock<PullError>,
}

/// A tag or a referrer of the peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedImage {
    pub(crate) tag: Option<Tag>,
    pub(crate) digest: Digest,
    /// The image to which it belongs.
    pub(crate) image: Digest,
}

impl ListedImage {
    /// An image of its own.
    pub(crate) fn new(tag: Option<Tag>, digest: &Digest) -> Self {
        Self {
            tag,
            digest: digest.clone(),
            image: digest.clone(),
        }
    }

    pub(crate) fn key(&self) -> Key {
        let by_digest = || Key::Manifest(self.digest.clone());
        self.tag.clone().map_or_else(by_digest, Key::Tag)
    }
}

/// The listing of one repository.
#[derive(Debug)]
pub(crate) struct ListedRepository<'a> {
    listing: &'a Listing<'a>,
    selection: &'a Selection<'a>,
    /// All of the peer's, sorted.
    pub(crate) tags: Vec<Tag>,
    /// Selected tags for signatures and referrers that were not visited yet, by their subject.
    attached: Mutex<BTreeMap<Digest, Vec<Tag>>>,
    visited: Mutex<HashSet<Digest>>,
    lacks_referrers_api: AtomicBool,
}

/// A manifest whose referrers are not known yet.
struct Subject {
    digest: Digest,
    may_be_index: bool,
}

impl Subject {
    fn new(digest: &Digest, media_type: Option<&str>) -> Self {
        let known = media_type.and_then(MediaType::of_manifest);
        Self {
            digest: digest.clone(),
            may_be_index: known.is_none_or(MediaType::is_index),
        }
    }

    fn described(by: &Descriptor) -> Self {
        Self::new(&by.digest, Some(&by.media_type))
    }

    fn resolved(to: &ResolvedManifest) -> Self {
        Self::new(&to.digest, to.media_type.as_deref())
    }
}

impl<'a> Listing<'a> {
    pub(crate) fn new(peer: &'a Peer, store: &'a Arc<dyn Driver>) -> Self {
        Self {
            peer,
            store,
            reader: ManifestReader::uncached(Arc::clone(store)),
            outage: OnceLock::new(),
            blocked: Mutex::default(),
        }
    }

    /// The peer's repositories that the rules select, and why others may be missing.
    pub(crate) async fn repositories(&self) -> (Vec<Name>, Option<String>) {
        let (rules, mut failure) = (&self.peer.rules, None);
        let mut names = rules.literal_names();
        if rules.needs_catalog() {
            match self.ask(|| self.peer.registry.catalog()).await {
                Ok(listed) => names.extend(listed),
                Err(error) if error.is_answer() => {
                    failure = Some(format!(
                        "patterns with * need the peer's catalog (/v2/_catalog), but {error}; check remoteurl, use a login \
                         that may read the catalog, or name each repository in the rules"
                    ));
                }
                Err(error) => failure = Some(format!("could not read the catalog: {error}")),
            }
        }
        names.retain(|name| rules.of_remote(name).is_some());
        names.sort_unstable();
        names.dedup();
        (names, failure)
    }

    /// Lists the tags. An unknown repository has none: catalogs name repositories whose first push has not ended.
    pub(crate) async fn repository(
        &'a self,
        selection: &'a Selection<'a>,
    ) -> Result<ListedRepository<'a>, String> {
        let name = &selection.remote;
        let tags = match self.ask(|| self.peer.registry.tags(name)).await {
            Ok(tags) => tags,
            Err(PullError::NotFound) => Vec::new(),
            Err(error @ PullError::Denied(_)) => {
                return Err(format!(
                    "could not list the tags of {name}: {error}; let the login pull it, or correct the rules (official \
                     images of Docker Hub are named library/NAME)"
                ));
            }
            Err(error) => return Err(format!("could not list the tags of {name}: {error}")),
        };
        let mut attached: BTreeMap<Digest, Vec<Tag>> = BTreeMap::new();
        for tag in &tags {
            if let Some(subject) = subject_of(tag) {
                attached.entry(subject).or_default().push(tag.clone());
            }
        }
        Ok(ListedRepository {
            listing: self,
            selection,
            tags,
            attached: Mutex::new(attached),
            visited: Mutex::default(),
            lacks_referrers_api: AtomicBool::new(false),
        })
    }

    /// `None` if the peer answers 404 to `GET`. The CNCF registry lists tags whose manifest was deleted.
    pub(crate) async fn resolve(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Result<Option<ResolvedManifest>, PullError> {
        let registry = &self.peer.registry;
        let resolve = || registry.resolve(PullIdentity::Configured, name, reference);
        match self.ask(resolve).await {
            Err(PullError::NotFound) => Ok(None),
            resolved => resolved.map(Some),
        }
    }

    /// Also `None` for a blocked image, which no client can pull there. Any other refusal may be the login's fault.
    pub(crate) async fn served(
        &self,
        name: &Name,
        key: &Key,
    ) -> Result<Option<ResolvedManifest>, PullError> {
        match self.resolve(name, &key.reference()).await {
            Err(PullError::Denied(why)) if why.contains(BLOCKED) => {
                let mut blocked = self.blocked.lock();
                if blocked.len() < NAMED_BLOCKED {
                    blocked.insert(key.in_repository(name));
                }
                Ok(None)
            }
            resolved => resolved,
        }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.outage.get().is_some()
    }

    pub(crate) async fn ask<T, F>(&self, request: impl Fn() -> F) -> Result<T, PullError>
    where
        F: Future<Output = Result<T, PullError>>,
    {
        let mut limits = 0;
        loop {
            if let Some(outage) = self.outage.get() {
                return Err(outage.clone());
            }
            let error = match self.peer.ask(Box::pin(request())).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_outage = match error {
                PullError::RateLimited { .. } if limits < RATE_LIMITS => {
                    limits += 1;
                    continue;
                }
                PullError::RateLimited { .. } => true,
                // A single image may hang.
                PullError::Unavailable(_) => {
                    let root = Box::pin(self.peer.registry.document("", INDEX_BYTES)).await;
                    matches!(root, Err(PullError::Unavailable(_)))
                }
                _ => false,
            };
            if is_outage {
                self.outage.get_or_init(|| error.clone());
            }
            return Err(error);
        }
    }

    /// The manifests in an index. An index that is here already costs the peer nothing.
    async fn children(&self, name: &Name, index: &Digest) -> Result<Vec<Descriptor>, PullError> {
        let stored = self.reader.peek(index).await.ok().flatten();
        let bytes = if let Some(stored) = stored {
            stored.bytes
        } else {
            let (registry, reference) = (&self.peer.registry, Reference::Digest(index.clone()));
            let identity = PullIdentity::Configured;
            let fetch = || registry.manifest(identity, name, &reference, INDEX_BYTES);
            match self.ask(fetch).await {
                Ok(fetched) => fetched.bytes,
                // The copy of the image reports that.
                Err(error) if error.is_answer() => return Ok(Vec::new()),
                Err(error) => return Err(error),
            }
        };
        let parsed = Manifest::parse(&bytes, Some(&Manifest::content_type(&bytes)));
        let children = parsed.iter().flat_map(Manifest::children);
        let manifests = children.filter(|it| may_be_manifest(*it));
        Ok(manifests.map(|it| it.descriptor().clone()).collect())
    }
}

impl ListedRepository<'_> {
    /// Passes on each selected tag, after the signatures and referrers of its image. Returns the failures: they concern
    /// single images.
    pub(crate) async fn visit(&self, found: &(dyn Fn(ListedImage) + Sync)) -> Vec<String> {
        let is_taken = |tag: &Tag| self.selection.tag(tag) == TagChoice::Take;
        let mut images = self.tags.clone();
        images.retain(|tag| subject_of(tag).is_none() && is_taken(tag));
        let mut failures = self.visit_tags(images, found).await;
        // Their subjects have lost their tags, or are in another repository.
        let (left, mut others) = (std::mem::take(&mut *self.attached.lock()), Vec::new());
        for (subject, mut tags) in left {
            if !tags.iter().all(is_taken) {
                let link = layout::revision_link(&self.selection.local, &subject);
                match roadstead_content::exists(&**self.listing.store, &link).await {
                    Ok(is_here) => tags.retain(|tag| is_here || is_taken(tag)),
                    Err(error) => {
                        failures.push(format!("could not read {link}: {error}"));
                        continue;
                    }
                }
            }
            others.append(&mut tags);
        }
        failures.extend(self.visit_tags(others, found).await);
        failures
    }

    async fn visit_tags(
        &self,
        tags: Vec<Tag>,
        found: &(dyn Fn(ListedImage) + Sync),
    ) -> Vec<String> {
        let mut visits = stream::iter(tags)
            .map(|tag| self.visit_tag(tag, found))
            .buffer_unordered(AT_ONCE);
        let mut failures = Vec::new();
        while let Some(visited) = visits.next().await {
            failures.extend(visited.err());
            if self.listing.is_interrupted() && !failures.is_empty() {
                break;
            }
        }
        failures
    }

    pub(crate) async fn visit_tag(
        &self,
        tag: Tag,
        found: &(dyn Fn(ListedImage) + Sync),
    ) -> Result<(), String> {
        let (name, key) = (&self.selection.remote, Key::Tag(tag.clone()));
        let resolved = self.listing.served(name, &key).await;
        let resolved = resolved.map_err(|error| format!("could not look up {name}:{tag}: {error}"));
        let Some(resolved) = resolved? else {
            return Ok(());
        };
        // An image whose referrers cannot be listed is still copied.
        let related = self
            .visit_related(Subject::resolved(&resolved), found)
            .await;
        found(ListedImage::new(Some(tag), &resolved.digest));
        related.map_err(|error| format!("could not list the referrers of {name}:{key}: {error}"))
    }

    /// The signatures and referrers of an image that were not visited yet.
    pub(crate) async fn attachments(&self, image: &Digest) -> Result<Vec<ListedImage>, String> {
        let all = Mutex::new(Vec::new());
        let found = |it: ListedImage| all.lock().push(it);
        let visited = self.visit_related(Subject::new(image, None), &found).await;
        let name = &self.selection.remote;
        visited
            .map_err(|error| format!("could not list the referrers of {name}@{image}: {error}"))?;
        Ok(all.into_inner())
    }

    /// Passes on the signatures and referrers of an image, of the manifests in it, and of each other.
    async fn visit_related(
        &self,
        root: Subject,
        found: &(dyn Fn(ListedImage) + Sync),
    ) -> Result<(), PullError> {
        let (listing, name) = (self.listing, &self.selection.remote);
        let (image, mut pending) = (root.digest.clone(), vec![root]);
        let attach = |tag, digest| {
            let image = image.clone();
            found(ListedImage { tag, digest, image });
        };
        for _ in 0..RELATED {
            let Some(subject) = pending.pop() else {
                return Ok(());
            };
            if pending.len() > RELATED {
                break;
            }
            if self.visited.lock().len() >= MOST_VISITED {
                let reason = format!("the repository has more than {MOST_VISITED} manifests");
                return Err(PullError::Invalid(reason));
            }
            if !self.visited.lock().insert(subject.digest.clone()) {
                continue;
            }
            for referrer in self.referrers(&subject.digest, &image).await? {
                pending.push(Subject::described(&referrer));
                attach(None, referrer.digest);
            }
            let attached = self.attached.lock().remove(&subject.digest);
            for tag in attached.unwrap_or_default() {
                if let Some(resolved) = listing.served(name, &Key::Tag(tag.clone())).await? {
                    pending.push(Subject::resolved(&resolved));
                    attach(Some(tag), resolved.digest);
                }
            }
            if subject.may_be_index {
                let children = listing.children(name, &subject.digest).await?;
                pending.extend(children.iter().map(Subject::described));
            }
        }
        let reason = format!("more than {RELATED} manifests belong to the image");
        Err(PullError::Invalid(reason))
    }

    /// Registries without the API have them in a tag, which is in the list.
    async fn referrers(&self, of: &Digest, image: &Digest) -> Result<Vec<Descriptor>, PullError> {
        if self.lacks_referrers_api.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        let (registry, name) = (&self.listing.peer.registry, &self.selection.remote);
        let listed = self.listing.ask(|| registry.referrers_by_api(name, of));
        let listed = listed.await?;
        // A manifest in an index need not exist, so only a refusal for the image itself shows that the API is missing.
        if listed.is_none() && of == image {
            self.lacks_referrers_api.store(true, Ordering::Relaxed);
        }
        Ok(listed.unwrap_or_default())
    }
}
