//! Tags and links that pulls have read from a bucket a moment ago.
//!
//! An entry keeps the read generation from before its read. It is valid for a short time from then on, unless its tag or link was
//! dropped since. All tags of a repository go with any of its manifests: nodes announce one before they remove a tag.

use std::cell::Cell;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_oci::{Digest, Name, Tag};

use super::Cache;
use crate::bounded_lru::BoundedLru;
use crate::content::{CacheKey, Dropped, TagChange};
use crate::memory::ReadGeneration;
use crate::options::LeaseOptions;

/// Every removal of a link is announced, so this only bounds how long a change by hand goes unnoticed. It covers a
/// roll-out, whose clients reach the layers at different times.
const LINK_LEASE: Duration = Duration::from_secs(5);

/// A tag that is asked for this long before its lease ends is read again in the background.
const RENEW_AHEAD: Duration = Duration::from_millis(250);

/// For tags, and again for links: about 10,000 entries.
const BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Leases {
    options: LeaseOptions,
    tags: Mutex<LeasedTags>,
    links: Mutex<BoundedLru<CacheKey, LeasedLink>>,
}

#[derive(Clone, Copy, Debug)]
struct LeasedLink {
    generation: ReadGeneration,
    size: Option<u64>,
}

#[derive(Debug)]
struct LeasedTags {
    entries: BoundedLru<(Name, Tag), LeasedTag>,
    /// Until then, no change of a tag is acknowledged before this process has dropped the tag.
    informed_until: Duration,
}

#[derive(Debug)]
struct LeasedTag {
    digest: Digest,
    generation: ReadGeneration,
    is_renewing: Cell<bool>,
}

impl Leases {
    pub(super) fn new(options: LeaseOptions) -> Self {
        let informed_until = if options.is_alone {
            Duration::MAX
        } else {
            Duration::ZERO
        };
        Self {
            options,
            tags: Mutex::new(LeasedTags {
                entries: BoundedLru::new(BYTES, None),
                informed_until,
            }),
            links: Mutex::new(BoundedLru::new(BYTES, None)),
        }
    }

    pub(super) fn now(&self) -> Duration {
        (self.options.clock)()
    }
}

impl Cache {
    /// Whether pulls are answered from recent reads. Then each change of a tag has to reach all nodes.
    pub fn has_leases(&self) -> bool {
        self.0.leases.is_some()
    }

    fn trusted_leases(&self) -> Option<&Leases> {
        self.0.leases.as_ref().filter(|_| self.0.is_trusted())
    }

    /// The manifest of a tag for a pull: from a recent read, or else from `read`. That must not return what the store
    /// had before it was called.
    pub async fn tag<E, F>(
        &self,
        name: &Name,
        tag: &Tag,
        read: impl FnOnce() -> F,
    ) -> Result<Option<Digest>, E>
    where
        F: Future<Output = Result<Option<Digest>, E>> + Send + 'static,
        E: 'static,
    {
        let Some(leases) = self.trusted_leases() else {
            return read().await;
        };
        let key = (name.clone(), tag.clone());
        let Some((digest, is_due)) = self.leased_tag(leases, &key) else {
            let generation = self.read_generation();
            let found = read().await?;
            self.lease_tag(generation, key, found.as_ref());
            return Ok(found);
        };
        if is_due {
            let (cache, generation) = (self.clone(), self.read_generation());
            let reading = read();
            tokio::spawn(async move {
                // After a failure the lease ends, and the next pull reports the error.
                if let Ok(found) = reading.await {
                    cache.lease_tag(generation, key, found.as_ref());
                }
            });
        }
        Ok(Some(digest))
    }

    /// Also returns whether the caller has to renew the lease.
    fn leased_tag(&self, leases: &Leases, key: &(Name, Tag)) -> Option<(Digest, bool)> {
        let now = leases.now();
        let mut tags = leases.tags.lock();
        if now >= tags.informed_until {
            return None;
        }
        let entry = tags.entries.get(key)?;
        let end = entry.generation.taken + leases.options.tag_lease;
        let memory = &self.0.memory;
        if now >= end || !memory.is_tag_current(entry.generation, &key.0, &key.1) {
            return None;
        }
        let is_due = now + RENEW_AHEAD >= end && !entry.is_renewing.replace(true);
        Some((entry.digest.clone(), is_due))
    }

    fn lease_tag(&self, generation: ReadGeneration, key: (Name, Tag), found: Option<&Digest>) {
        let Some(leases) = self.trusted_leases() else {
            return;
        };
        let mut tags = leases.tags.lock();
        let known = tags.entries.get(&key);
        if known.is_some_and(|known| known.generation.taken > generation.taken) {
            return;
        }
        let Some(digest) = found else {
            tags.entries.remove(&key);
            return;
        };
        let weight = key.0.as_str().len() + key.1.as_str().len() + digest.hex().len();
        let entry = LeasedTag {
            digest: digest.clone(),
            generation,
            is_renewing: Cell::new(false),
        };
        tags.entries.insert(key, entry, weight);
    }

    /// Call it after the store has answered a write or a removal of the tag, also with an error.
    pub fn drop_tag(&self, name: &Name, tag: &Tag, change: TagChange) {
        if self.has_leases() {
            self.0.memory.drop_tag(name, tag);
        }
        self.0.notify(Dropped::Tag(name, tag, change));
    }

    /// Call it if changes of tags at other nodes may have been missed.
    pub fn drop_all_tags(&self) {
        self.0.memory.drop_all_tags();
        self.0.notify(Dropped::AnyTag);
    }

    /// Sets the time until which other nodes wait for this one when they change a tag. After a gap, tags that were read
    /// before are void: a node that announces nothing may have moved them.
    pub fn trust_tags_until(&self, until: Duration) {
        if let Some(leases) = &self.0.leases {
            let mut tags = leases.tags.lock();
            if leases.now() >= tags.informed_until {
                self.0.memory.drop_all_tags();
            }
            tags.informed_until = until;
        }
    }

    /// Whether a pull has found this link recently. Good for another pull, but no proof for a client that would skip an
    /// upload.
    pub fn is_leased(&self, key: &CacheKey) -> bool {
        self.leased_link(key).is_some()
    }

    /// The size of such content, if the pull has found that, too.
    pub fn leased_size(&self, key: &CacheKey) -> Option<u64> {
        self.leased_link(key)?.size
    }

    fn leased_link(&self, key: &CacheKey) -> Option<LeasedLink> {
        let leases = self.trusted_leases()?;
        let link = *leases.links.lock().get(key)?;
        let is_recent = leases.now() < link.generation.taken + LINK_LEASE;
        (is_recent && self.0.memory.is_current(link.generation, key)).then_some(link)
    }

    /// Adds a link that the store had after the generation was taken, or the size of its content. The link comes first, so
    /// that pulls need not read it while another asks for the size. No lease is extended.
    pub fn lease_link(&self, generation: ReadGeneration, key: &CacheKey, size: Option<u64>) {
        if let Some(leases) = self.trusted_leases()
            && self.0.memory.is_current(generation, key)
        {
            let known = self.leased_link(key);
            let link = LeasedLink {
                generation: known.map_or(generation, |known| known.generation),
                size: size.or_else(|| known?.size),
            };
            leases.links.lock().insert(key.clone(), link, key.weight());
        }
    }
}

#[cfg(test)]
mod tests;
