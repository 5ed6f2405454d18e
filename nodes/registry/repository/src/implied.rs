//! Manifests that a tag or an index names although the repository has no link to them. The link may have been lost, or
//! one digit of the name be wrong: so whatever the name may mean stays, and a push or a repair can complete the image.

use std::collections::HashSet;

use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, StorePath, layout};

use crate::digest_ids::DigestId;
use crate::inventory::{Inventory, revision_link};
use crate::reachable::Repository;
use crate::references::ManifestRefs;
use crate::refusal::{CollectError, CollectRefusal, DamagedEntry};
use crate::walk::TAGS;
use crate::walk::{self, below};

/// The halves of a digest. Two digests have one in common only if one is a damaged copy of the other.
pub fn halves(digest: &Digest) -> [&str; 2] {
    let hex = digest.hex();
    hex.split_at(hex.len() / 2).into()
}

impl Inventory {
    /// Finds and reads the implied manifests, and keeps the manifests that they lead to. Returns the tags to warn of.
    pub async fn add_implied(
        &mut self,
        store: &dyn Driver,
        repositories: &mut [Repository],
    ) -> Result<Vec<DamagedEntry>, CollectError> {
        let mut damaged = Vec::new();
        for repository in &mut *repositories {
            let linked: HashSet<DigestId> = repository.revisions.iter().map(|it| it.name).collect();
            let tags = self.tags(&repository.path);
            for (tag, digest) in tags.iter() {
                let id = self.digests.id(digest);
                if linked.contains(&id) {
                    continue;
                }
                repository.implied.tagged.push(id);
                // In a cache of the CNCF registry, tags outlive their manifests. No manifest of a mirror is collected.
                if !repository.is_mirror {
                    let tag = below(&repository.path, &format!("{TAGS}/{tag}"))?;
                    self.read_unread(store, vec![id]).await?;
                    damaged.extend(self.keep_meant(store, repository, &tag, id).await?);
                }
            }
            self.read_implied(store, repository, &linked).await?;
        }
        self.keep_neighbours(repositories);
        Ok(damaged)
    }

    async fn read_implied(
        &mut self,
        store: &dyn Driver,
        repository: &mut Repository,
        linked: &HashSet<DigestId>,
    ) -> Result<(), CollectError> {
        let pushed = repository.revisions.iter().filter(|it| !it.is_fetched);
        let mut parents: Vec<DigestId> = pushed.map(|it| it.content).collect();
        let mut found = repository.implied.tagged.clone();
        loop {
            let refs = parents.iter().filter_map(|id| self.manifests.get(id));
            found.extend(refs.flat_map(ManifestRefs::manifests));
            found.retain(|id| !linked.contains(id) && repository.implied.all.insert(*id));
            if found.is_empty() {
                return Ok(());
            }
            parents = std::mem::take(&mut found);
            self.read_unread(store, parents.clone()).await?;
        }
    }

    /// The children of implied manifests count as tagged, and so do their referrers in any repository.
    fn keep_neighbours(&self, repositories: &mut [Repository]) {
        let all = repositories.iter().flat_map(|it| &it.implied.all).copied();
        let stored: HashSet<DigestId> = all.filter(|id| !self.is_damaged(*id)).collect();
        for repository in repositories {
            let implied = repository.implied.all.iter();
            let refs = implied.filter_map(|id| self.manifests.get(id));
            let children = refs.flat_map(ManifestRefs::manifests);
            repository.tagged.extend(children);
            for revision in &repository.revisions {
                let refs = self.manifests.get(&revision.content);
                let mut subjects = refs.map_or(&[][..], ManifestRefs::subjects).iter();
                if subjects.any(|id| stored.contains(id)) {
                    repository.tagged.push(revision.name);
                }
            }
        }
    }

    /// Keeps the manifests that a tag may mean if the store has none of its digest: those with a similar digest, or else
    /// all that the tag ever had.
    async fn keep_meant(
        &self,
        store: &dyn Driver,
        repository: &mut Repository,
        tag: &StorePath,
        id: DigestId,
    ) -> Result<Option<DamagedEntry>, CollectError> {
        let (digest, link) = (self.digests.digest(id), below(tag, layout::CURRENT_LINK)?);
        if self.is_damaged(id) {
            let [first, second] = halves(&digest);
            let names = repository.revisions.iter().map(|revision| revision.name);
            let similar = names.filter(|name| {
                let other = self.digests.digest(*name);
                let [other_first, other_second] = halves(&other);
                first == other_first || second == other_second
            });
            let mut meant: Vec<DigestId> = similar.collect();
            if meant.is_empty() {
                let history = walk::read_index(store, tag).await?;
                meant.extend(history.iter().filter_map(|it| self.digests.find(it)));
            }
            repository.tagged.append(&mut meant);
        }
        // A push or a deletion may have come between the listings of manifests and tags.
        let revision = [revision_link(&repository.path, &digest)?];
        let is_linked = store.which_exist(&revision).await? == [true];
        let is_dangling = !is_linked
            && walk::read_link(store, &link)
                .await
                .is_ok_and(|now| now.as_ref() == Some(&digest));
        let refusal = CollectRefusal::TagWithoutManifest(digest);
        Ok(is_dangling.then(|| DamagedEntry::without_repair(link.to_string(), refusal)))
    }
}
