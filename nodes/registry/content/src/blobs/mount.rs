//! Mounting: a stored blob becomes part of another repository without an upload.

use roadstead_cache::CacheKey;
use roadstead_images::RegistryError;
use roadstead_oci::{Digest, Name};

use super::Blobs;
use crate::backend::gc_guard::{GUARD_ATTEMPTS, GcGuard, attempts_exhausted, blob_objects};

impl Blobs {
    /// Mounts a blob from a repository that contains it or, without `from`, from the store. `false` if there is no such
    /// blob: the client uploads it.
    pub async fn mount(
        &self,
        name: &Name,
        digest: &Digest,
        from: Option<&Name>,
    ) -> Result<bool, RegistryError> {
        let mut guard = self.backend.register_write(blob_objects(name, digest));
        for _ in 0..GUARD_ATTEMPTS {
            // A blob that the garbage collection is removing counts as missing.
            if !self.backend.admit(&mut guard).await?.is_empty()
                || !self.mount_once(name, digest, from, &guard).await?
            {
                return Ok(false);
            }
            if self.backend.is_valid(&guard)? {
                return Ok(true);
            }
        }
        Err(attempts_exhausted())
    }

    async fn mount_once(
        &self,
        name: &Name,
        digest: &Digest,
        from: Option<&Name>,
        guard: &GcGuard,
    ) -> Result<bool, RegistryError> {
        let generation = guard.read_generation();
        let known = from.and_then(|from| {
            self.backend
                .caches
                .lookups
                .find(&CacheKey::blob(from, digest))
        });
        let found = match from {
            Some(from) if known.is_none() => self.backend.linked_blob(from, digest).await?,
            _ => Some(digest.clone()),
        };
        let Some(found) = found.filter(|found| found == digest) else {
            return Ok(false);
        };
        let Some(size) = self.backend.settled_size(&found).await? else {
            return Ok(false);
        };
        if self.backend.is_damaged(&found, size, None).await? {
            return Ok(false);
        }
        self.backend.link_blob(name, &found, guard).await?;
        if let Some(known) = known {
            self.backend
                .caches
                .lookups
                .insert(generation, &CacheKey::blob(name, digest), &known);
        }
        Ok(true)
    }
}
