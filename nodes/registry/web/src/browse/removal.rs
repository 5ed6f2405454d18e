//! What a deletion would remove. It is read from the store for each confirmation page, since a cached list may be outdated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use roadstead_content::RegistryError;
use roadstead_images::RepositoryImages;
use roadstead_oci::{Algorithm, Digest, Tag};
use roadstead_repository::{DigestId, Hold, manifests_to_delete, tag_names};
use roadstead_tag_rules::subject_of;

use super::{ROWS, RepositoryReader};
use crate::views::deletion::{SelectedImage, SelectedTag};
use crate::views::repositories::Amount;

/// Images, with the platforms and attachments that nothing else needs.
#[derive(Debug)]
pub(crate) struct RemovalPlan {
    /// The selected ones that exist.
    pub images: Vec<SelectedImage>,
    pub manifests: Vec<Digest>,
    /// The same, each in an earlier stage than those in it: an interrupted deletion leaves no broken index.
    pub stages: Vec<Vec<Digest>>,
    /// The tags of all of them.
    pub tags: Vec<Tag>,
    /// A selected manifest that cannot go, and the index that contains it.
    pub needed: Option<(Digest, Digest)>,
    /// The tags of the repository that the plan has considered.
    pub known: Arc<BTreeMap<String, Digest>>,
}

impl RemovalPlan {
    /// A hash of the manifests and tags to delete. A confirmation counts only while it is unchanged.
    pub(crate) fn fingerprint(&self) -> Digest {
        let manifests = self.manifests.iter().map(Digest::as_str);
        let named: Vec<&str> = manifests.chain(self.tags.iter().map(Tag::as_str)).collect();
        Digest::of(Algorithm::Sha256, named.join(" ").as_bytes())
    }
}

impl RepositoryReader {
    /// The newest tags and the number of all. By name, if the store cannot tell the times soon enough.
    pub(crate) async fn newest_tags(
        &self,

        limit: usize,
    ) -> Result<(Vec<SelectedTag>, Amount), RegistryError> {
        let selected = |tag: &Tag, digest: &Digest| SelectedTag {
            tag: tag.clone(),
            digest: digest.clone(),
        };
        let list = self.times.current(&self.name).await?;
        if let Some(list) = list.filter(|it| !it.is_too_long) {
            let mut all: Vec<_> = list.tags.all().collect();
            all.sort_by_cached_key(|(pushed, tag, _)| {
                Reverse((subject_of(tag).is_none(), *pushed, *tag))
            });
            let tags = all
                .iter()
                .take(limit)
                .map(|(_, tag, digest)| selected(tag, digest));
            let (counted, more) = (all.len(), false);
            return Ok((tags.collect(), Amount { counted, more }));
        }
        let names = tag_names(self.store(), &self.name, None, ROWS + 1).await?;
        let tags = names.iter().filter_map(|it| it.name.parse().ok());
        let tags: Vec<Tag> = tags.take(limit).collect();
        let tags = self.resolve(tags).await?;
        let tags = tags.iter().map(|(tag, digest)| selected(tag, digest));
        let (counted, more) = (names.len().min(ROWS), names.len() > ROWS);
        Ok((tags.collect(), Amount { counted, more }))
    }

    /// The tags that the rows of these images stand for under this filter. `None` if they are not known soon enough.
    pub(crate) async fn tags_of(
        &self,

        images: &[Digest],
        filter: &str,
    ) -> Result<Option<Vec<SelectedTag>>, RegistryError> {
        let Some(list) = self.known_tags().await?.list else {
            return Ok(None);
        };
        let images = images.iter().filter_map(|it| list.tags.images.find(it));
        let tags = images.flat_map(|image| {
            let tags = image.shown_tags(filter, usize::MAX).shown;
            tags.into_iter().map(|tag| SelectedTag {
                tag,
                digest: image.digest.clone(),
            })
        });
        Ok(Some(tags.collect()))
    }

    /// Considers all manifests of the repository: any of them may be an index that contains a selected one.
    pub(crate) async fn removal_plan(
        &self,

        selected: &[Digest],
    ) -> Result<RemovalPlan, RegistryError> {
        // A new reader reads the records after the tags: retention lists a tag before it removes it.
        let read = self.content.image_reader().read_indexed(&self.name).await?;
        let (view, inventory, linked) = (&read.view, &read.inventory, read.view.linked());
        let id_of = |digest: &Digest| inventory.digests.find(digest);
        let mut roots: Vec<DigestId> = selected.iter().filter_map(id_of).collect();
        roots.retain(|id| linked.contains(id) || view.roots.tagged.contains(id));
        let deleted = self.manifests_to_delete(&read, &roots).await?;
        // Also an index whose link is lost, or was written after the listing.
        let unlinked = view.implied.tagged.iter().map(|id| (*id, *id));
        let all = view.revisions.iter().map(|it| (it.name, it.content));
        let mut staying = all.chain(unlinked).filter(|it| !deleted.contains(&it.0));
        let needed = staying.find_map(|(index, content)| {
            let mut children = inventory.refs(content).children().iter();
            let root = children.find(|id| roots.contains(id))?;
            Some((inventory.digest(*root), inventory.digest(index)))
        });
        let tags_of = |is_wanted: &dyn Fn(&Digest) -> bool| -> Vec<Tag> {
            let wanted = view.tags.iter().filter(|(_, digest)| is_wanted(digest));
            wanted.filter_map(|(tag, _)| tag.parse().ok()).collect()
        };
        let images = roots.iter().map(|id| {
            let digest = inventory.digest(*id);
            let at = view.revisions.iter().position(|it| it.name == *id);
            SelectedImage {
                tags: tags_of(&|it| *it == digest),
                // The question names only reasons to keep an image.
                untagged: at.map(|at| read.holds[at].max(Hold::Unused)),
                digest,
            }
        });
        let mut manifests: Vec<Digest> = deleted.iter().map(|id| inventory.digest(*id)).collect();
        manifests.sort_unstable();

        // An index or a subject has more manifests below it than any of these has.
        let mut stages = BTreeMap::<_, Vec<Digest>>::new();
        for manifest in &manifests {
            let below = read.below(vec![manifest.clone()]).len();
            stages
                .entry(Reverse(below))
                .or_default()
                .push(manifest.clone());
        }

        Ok(RemovalPlan {
            images: images.collect(),
            tags: tags_of(&|it| id_of(it).is_some_and(|id| deleted.contains(&id))),
            manifests,
            stages: stages.into_values().collect(),
            needed,
            known: Arc::clone(&view.tags),
        })
    }

    /// The roots, and all that belongs to them and to nothing else.
    async fn manifests_to_delete(
        &self,

        read: &RepositoryImages,
        roots: &[DigestId],
    ) -> Result<HashSet<DigestId>, RegistryError> {
        if read.is_damaged {
            return Ok(roots.iter().copied().collect());
        }
        let (digests, mut tags) = (&read.inventory.digests, Vec::new());
        for (tag, digest) in read.view.tags.iter() {
            let subject = tag.parse().ok().and_then(|tag| subject_of(&tag));
            let subject = subject.and_then(|it| digests.find(&it).filter(|_| it != *digest));
            tags.extend(digests.find(digest).map(|id| (id, subject)));
        }
        let deleted = |tags: &[_]| manifests_to_delete(&read.view, &read.inventory, roots, tags);
        let reached = deleted(&tags);
        // An image of its own is no attachment, whatever the name of its tag.
        let named = tags
            .iter()
            .filter(|it| it.1.is_some() && reached.contains(&it.0));
        let named: Vec<Digest> = named.map(|it| digests.digest(it.0)).collect();
        let images = self.times.images_among(&self.name, &named).await?;
        for (id, subject) in &mut tags {
            subject.take_if(|_| images.contains(&digests.digest(*id)));
        }
        Ok(deleted(&tags))
    }
}
