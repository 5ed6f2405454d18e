//! *Implied* manifests: a tag or an index names them, but the repository has no link. The link may be lost, or a digit
//! of the digest wrong: so each manifest that could be meant stays, and a push or a repair can complete the image.

use std::sync::Arc;

use futures::TryStreamExt as _;
use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, StorePath, layout};

use crate::digest_ids::DigestId;
use crate::inventory::Inventory;
use crate::refusal::{CollectError, CollectRefusal, DamagedEntry};
use crate::tag_history::read_index;
use crate::view::{Hold, RepositoryView};
use crate::walk::{self, TAGS, below, revision_link, side_by_side};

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
        views: &mut [RepositoryView],
    ) -> Result<Vec<DamagedEntry>, CollectError> {
        let mut unfinished: Vec<_> = views.iter_mut().collect();
        while !unfinished.is_empty() {
            unfinished.retain_mut(|view| self.find_implied(view));
            let unread = self.unread(unfinished.iter().flat_map(|it| &it.implied.all).copied());
            self.read_each(store, &unread).await?;
        }
        let kept = side_by_side(views.iter_mut().map(|it| self.keep_implied(store, it)));
        kept.try_concat().await
    }

    /// Adds the implied manifests one level below the known ones. Returns whether it has found more.
    fn find_implied(&self, view: &mut RepositoryView) -> bool {
        let (linked, implied) = (view.linked(), &mut view.implied);
        let before = implied.all.len();
        let lacks = |id: &DigestId| !linked.contains(id);
        implied.tagged = view.roots.tagged.iter().copied().filter(lacks).collect();
        let pushed = view.revisions.iter().filter(|it| !it.is_fetched);
        let parents = pushed.map(|it| it.content).chain(implied.all.clone());
        let children = parents.flat_map(|id| self.refs(id).manifests());
        implied.all.extend(children.copied().filter(lacks));
        implied.all.extend(&implied.tagged);
        // A deleted index has no link, so the graph cannot pass its hold on: its manifests get its undo time here.
        let undoable = &mut view.roots.undoable;
        let mut has_later_dates = false;
        for (id, date) in undoable.clone().into_iter().filter(|(id, _)| lacks(id)) {
            implied.all.insert(id);
            for child in self.refs(id).manifests() {
                if undoable.get(child) < Some(&date) {
                    undoable.insert(*child, date);
                    has_later_dates = true;
                }
            }
        }
        has_later_dates || implied.all.len() > before
    }

    /// The children of implied manifests stay, and so do their referrers in any repository.
    async fn keep_implied(
        &self,
        store: &dyn Driver,
        view: &mut RepositoryView,
    ) -> Result<Vec<DamagedEntry>, CollectError> {
        for id in &view.implied.all {
            let has_tag = view.implied.tagged.contains(id);
            if let Some(date) = view.roots.undoable.get(id).filter(|_| !has_tag) {
                view.roots.subjects.push((Hold::Dated(*date), *id));
                continue;
            }
            let hold = if has_tag { Hold::Tagged } else { Hold::Damage };
            let children = self.refs(*id).manifests().iter();
            view.roots.held.extend(children.map(|child| (hold, *child)));
            if !self.damaged.contains_key(id) {
                view.roots.subjects.push((hold, *id));
            }
        }
        let mut damaged = Vec::new();
        for (tag, digest) in Arc::clone(&view.tags).iter() {
            let id = self.digests.find(digest);
            // In a cache of the CNCF registry, tags outlive their manifests. No manifest of a mirror is collected.
            if let Some(id) = id.filter(|id| !view.is_mirror && view.implied.tagged.contains(id)) {
                let tag = below(&view.path, &format!("{TAGS}/{tag}"))?;
                damaged.extend(self.keep_candidates(store, view, &tag, id).await?);
            }
        }
        Ok(damaged)
    }

    /// Keeps each manifest that a damaged tag could refer to: those with a similar digest, or else all that the tag ever had.
    async fn keep_candidates(
        &self,
        store: &dyn Driver,
        view: &mut RepositoryView,
        tag: &StorePath,
        id: DigestId,
    ) -> Result<Option<DamagedEntry>, CollectError> {
        let (digest, link) = (self.digests.digest(id), below(tag, layout::CURRENT_LINK)?);
        if self.damaged.contains_key(&id) {
            let [first, second] = halves(&digest);
            let names = view.revisions.iter().map(|revision| revision.name);
            let similar = names.filter(|name| {
                let other = self.digests.digest(*name);
                let [other_first, other_second] = halves(&other);
                first == other_first || second == other_second
            });
            let mut candidates: Vec<DigestId> = similar.collect();
            if candidates.is_empty() {
                let history = read_index(store, tag).await?;
                candidates.extend(history.iter().filter_map(|it| self.digests.find(it)));
            }
            let held = candidates.into_iter().map(|id| (Hold::Damage, id));
            view.roots.held.extend(held);
        }
        // A push or a deletion may have come between the listings of manifests and tags.
        let revision = [revision_link(&view.path, &digest)?];
        let is_linked = store.which_exist(&revision).await? == [true];
        let is_dangling = !is_linked
            && walk::read_link(store, &link)
                .await
                .is_ok_and(|now| now.as_ref() == Some(&digest));
        let refusal = CollectRefusal::TagWithoutManifest(digest);
        Ok(is_dangling.then(|| refusal.entry(&link)))
    }
}
