//! What a deletion would remove. The answers are read for the question, not taken from an old list.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use roadstead_content::{ImageHolds, RegistryError, RepositoryGraph};
use roadstead_garbage::removed_tags;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_tag_rules::subject_of;

use super::tagged_images::ListedTag;
use super::{Browser, ROWS};
use crate::{Amount, SelectedImage, SelectedTag};

/// Images, with the platforms and attachments that nothing else needs.
#[derive(Debug)]
pub struct RemovalPlan {
    /// The selected ones that exist.
    pub images: Vec<SelectedImage>,
    /// All manifests, each before those in it: an interrupted deletion leaves no broken index.
    pub manifests: Vec<Digest>,
    /// The tags of all of them.
    pub tags: Vec<Tag>,
    /// A selected manifest that cannot go, and the index that contains it.
    pub needed: Option<(Digest, Digest)>,
    /// The tags of the repository that the plan has considered.
    known: HashMap<Tag, Digest>,
}

impl RemovalPlan {
    /// Identifies what goes.
    pub fn fingerprint(&self) -> Digest {
        let manifests = self.manifests.iter().map(Digest::as_str);
        let named: Vec<&str> = manifests.chain(self.tags.iter().map(Tag::as_str)).collect();
        Digest::of(Algorithm::Sha256, named.join(" ").as_bytes())
    }
}

impl Browser {
    /// The newest tags and the number of all. By name, if the store cannot tell the times soon enough.
    pub async fn newest_tags(
        &self,
        name: &Name,
        limit: usize,
    ) -> Result<(Vec<SelectedTag>, Amount), RegistryError> {
        let selected = |tag: &Tag, digest: &Digest| SelectedTag {
            tag: tag.clone(),
            digest: digest.clone(),
        };
        if let Some(list) = self.times.current(name).await?.filter(|it| !it.is_too_long) {
            let mut all: Vec<_> = list.tags.all().collect();
            all.sort_by_cached_key(|(pushed, tag, _)| {
                Reverse((subject_of(tag).is_none(), *pushed, *tag))
            });
            let tags = all
                .iter()
                .take(limit)
                .map(|(_, tag, digest)| selected(tag, digest));
            return Ok((
                tags.collect(),
                Amount {
                    counted: all.len(),
                    more: false,
                },
            ));
        }
        let names = self.tag_names(name, None, ROWS + 1).await?;
        let tags: Vec<Tag> = names
            .iter()
            .filter_map(|it| it.name.parse().ok())
            .take(limit)
            .collect();
        let tags: Vec<&Tag> = tags.iter().collect();
        let targets = self.targets(name, &tags).await?;
        let tags = tags.into_iter().zip(targets);
        let tags = tags.filter_map(|(tag, digest)| Some(selected(tag, &digest?)));
        Ok((
            tags.collect(),
            Amount {
                counted: names.len().min(ROWS),
                more: names.len() > ROWS,
            },
        ))
    }

    /// Those of images that may be deleted. Empty if the store cannot tell them soon enough.
    pub async fn oldest_tags(&self, name: &Name, limit: usize) -> Vec<String> {
        let list = self.times.current(name).await.ok().flatten();
        let mut all: Vec<_> = list.iter().flat_map(|list| list.tags.all()).collect();
        all.sort_unstable();
        let oldest = all.into_iter().filter(|(_, tag, _)| {
            subject_of(tag).is_none() && self.content.tags.check_deletable(name, tag).is_ok()
        });
        oldest
            .take(limit)
            .map(|(_, tag, _)| tag.to_string())
            .collect()
    }

    /// The tags that the rows of these images stand for under this filter. `None` if they are not known soon enough.
    pub async fn tags_of(
        &self,
        name: &Name,
        images: &[Digest],
        filter: &str,
    ) -> Result<Option<Vec<SelectedTag>>, RegistryError> {
        let Some(list) = self.known_tags(name).await?.list else {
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

    /// Reads all manifests of the repository.
    pub async fn removal_plan(
        &self,
        name: &Name,
        selected: &[Digest],
    ) -> Result<RemovalPlan, RegistryError> {
        let (store, reader) = (&*self.backend.store, &self.content.manifests.reader);
        let mut graph = RepositoryGraph::read(store, reader, name).await?;
        let tagged: Vec<Digest> = graph.tagged.iter().cloned().collect();
        graph.add(reader, &tagged).await?;
        let holds = ImageHolds::read(store).await?;
        let states = holds.states(store, name, &graph).await?;
        let restorable = self.restorable(name, &holds).await?;
        let mut tags = self.times.scan(name).await?;
        // Those that were pushed meanwhile are left to `is_undisturbed`.
        tags.retain(|(_, _, digest)| graph.contains(digest));
        tags.sort_unstable_by(|one, other| one.1.cmp(&other.1));
        let roots: HashSet<Digest> = selected
            .iter()
            .filter(|it| graph.contains(it))
            .cloned()
            .collect();
        let reached = going(&graph, &tags, &roots, &restorable, &HashSet::new());
        let named = tags
            .iter()
            .filter(|(_, tag, digest)| subject_of(tag).is_some() && reached.contains(digest));
        let named: Vec<Digest> = named.map(|(_, _, digest)| digest.clone()).collect();
        let images = self.times.own_images.among(name, &named).await?;
        let going = going(&graph, &tags, &roots, &restorable, &images);
        let needed = roots.iter().find_map(|root| {
            let subjects = graph.subjects.get(root).map_or(&[][..], Vec::as_slice);
            let mut indexes = graph.owners(root).filter(|it| !subjects.contains(it));
            Some((
                root.clone(),
                indexes.find(|it| !going.contains(it))?.clone(),
            ))
        });
        let tags_of = |is_wanted: &dyn Fn(&Digest) -> bool| -> Vec<Tag> {
            let wanted = tags.iter().filter(|(_, _, digest)| is_wanted(digest));
            wanted.map(|(_, tag, _)| tag.clone()).collect()
        };
        let images = selected
            .iter()
            .filter(|it| roots.contains(it))
            .map(|digest| SelectedImage {
                digest: digest.clone(),
                tags: tags_of(&|it| it == digest),
                untagged: states.get(digest).copied(),
            });
        let mut manifests: Vec<Digest> = going.iter().cloned().collect();
        manifests.sort_by_cached_key(|it| (Reverse(graph.below([it.clone()]).len()), it.clone()));
        Ok(RemovalPlan {
            images: images.collect(),
            tags: tags_of(&|it| going.contains(it)),
            manifests,
            needed,
            known: tags
                .into_iter()
                .map(|(_, tag, digest)| (tag, digest))
                .collect(),
        })
    }

    /// The manifests of removed tags that can still be restored. The states of untagged images lack those in a tagged index.
    async fn restorable(
        &self,
        name: &Name,
        holds: &ImageHolds,
    ) -> Result<HashSet<Digest>, RegistryError> {
        let lists = removed_tags(&*self.backend.store).await?;
        let tags = lists.into_iter().flat_map(|list| list.tags);
        let tags = tags.filter(|it| it.repository == *name && it.until > holds.now);
        Ok(tags.map(|it| it.digest).collect())
    }

    /// Whether no tag that was pushed since the plan was made leads to one of its manifests.
    pub async fn is_undisturbed(
        &self,
        name: &Name,
        plan: &RemovalPlan,
    ) -> Result<bool, RegistryError> {
        for (_, tag, digest) in self.times.scan(name).await? {
            if plan.known.get(&tag) != Some(&digest) {
                let tree = self.content.manifests.reader.tree(&digest).await?;
                if tree.iter().any(|it| plan.manifests.contains(it)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// The roots, and all that belongs to them and to nothing else. No tag makes one of `images` an attachment.
fn going(
    graph: &RepositoryGraph,
    tags: &[ListedTag],
    roots: &HashSet<Digest>,
    restorable: &HashSet<Digest>,
    images: &HashSet<Digest>,
) -> HashSet<Digest> {
    // A manifest that cannot be read may need any other one.
    if graph.is_damaged {
        return roots.clone();
    }
    let attached = |tag: &Tag, digest: &Digest| {
        subject_of(tag).filter(|it| it != digest && !images.contains(digest))
    };
    let with_attachments = |start: Vec<Digest>| {
        let mut reached = graph.below(start);
        loop {
            let more = tags.iter().filter(|(_, tag, digest)| {
                !reached.contains(digest)
                    && attached(tag, digest).is_some_and(|it| reached.contains(&it))
            });
            let more = graph.below(more.map(|(_, _, digest)| digest.clone()));
            if more.is_empty() {
                return reached;
            }
            reached.extend(more);
        }
    };
    let mut going = with_attachments(roots.iter().cloned().collect());
    let own_tags = tags.iter().filter(|(_, tag, digest)| {
        !roots.contains(digest) && attached(tag, digest).is_none_or(|it| !going.contains(&it))
    });
    // A platform may have had a tag of its own, which can still be restored.
    let others = graph
        .pushed
        .keys()
        .filter(|it| !going.contains(it) || (restorable.contains(*it) && !roots.contains(*it)));
    let staying = with_attachments(
        others
            .chain(own_tags.map(|(_, _, digest)| digest))
            .cloned()
            .collect(),
    );
    going.retain(|it| roots.contains(it) || !staying.contains(it));
    going
}
