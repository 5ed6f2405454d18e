//! The images of a repository, and the space that the images of a mirror take.

use std::collections::{BTreeSet, HashMap, HashSet};

use roadstead_metadata_client::Timestamp;
use roadstead_repository::DigestId;

use super::plan::{EvictedLinks, UsedRepository};

/// The manifests and layers of a repository that remain, and how they depend on each other.
pub(super) struct ImageGraph<'a> {
    pub(super) repository: &'a UsedRepository,
    manifest_at: HashMap<DigestId, usize>,
    layer_at: HashMap<DigestId, usize>,
    pub(super) manifests: Vec<ManifestNode>,
    pub(super) layers: Vec<LayerNode>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ManifestNode {
    /// A use of a manifest counts for the indexes above it.
    pub(super) used: Timestamp,
    parents: Vec<usize>,
    /// Child manifests that the repository still has.
    pub(super) children: usize,
    /// A pin of an index holds for its manifests.
    pub(super) is_pinned: bool,
    /// A client has pulled its image, and not only read about it; or it is pinned.
    pub(super) is_pulled: bool,
    pub(super) is_gone: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct LayerNode {
    /// Manifests that name the layer, and remain.
    pub(super) holders: usize,
    /// Those of them that are pulled.
    pulled_holders: usize,
    pub(super) is_gone: bool,
}

impl<'a> ImageGraph<'a> {
    pub(super) fn new(repository: &'a UsedRepository) -> Self {
        let content = &repository.content;
        let manifests = content.manifests.iter().enumerate();
        let layers = content.layers.iter().enumerate();
        let node = |used: &Timestamp| ManifestNode {
            used: *used,
            ..ManifestNode::default()
        };
        let mut graph = Self {
            repository,
            manifest_at: manifests.map(|(at, it)| (it.link.name, at)).collect(),
            layer_at: layers.map(|(at, it)| (it.name, at)).collect(),
            manifests: repository.manifests.iter().map(node).collect(),
            layers: vec![LayerNode::default(); content.layers.len()],
        };
        let mut holder = vec![0; content.layers.len()];
        for (at, manifest) in content.manifests.iter().enumerate() {
            for child in &manifest.children {
                if let Some(child) = graph.manifest_at.get(child) {
                    graph.manifests[*child].parents.push(at);
                    graph.manifests[at].children += 1;
                } else if let Some(layer) = graph.layer_at.get(child) {
                    graph.layers[*layer].holders += 1;
                    holder[*layer] = at;
                }
            }
        }
        graph.mark_pulled_images();
        graph.mark_possibly_pulled_images();
        graph.pass_on_uses(&holder);
        graph.pass_on_to_platforms();
        for pinned in &repository.pinned {
            if let Some(at) = graph.manifest(*pinned) {
                for at in graph.manifests_of(at) {
                    graph.manifests[at].is_pinned = true;
                    graph.manifests[at].is_pulled = true;
                }
            }
        }
        graph.pass_on_to_attachments();
        graph.count_pulled_holders();
        graph
    }

    /// A shared layer may have been pulled for another image. So the layers that an image shares with the fewest others decide.
    fn mark_pulled_images(&mut self) {
        let UsedRepository {
            content, pulled, ..
        } = self.repository;

        let mut holders = HashMap::<DigestId, usize>::new();
        for child in content
            .manifests
            .iter()
            .flat_map(|manifest| &manifest.children)
        {
            *holders.entry(*child).or_default() += 1;
        }

        for (manifest, node) in content.manifests.iter().zip(&mut self.manifests) {
            let layers = without_config(&manifest.children);
            let fewest = layers.iter().filter_map(|layer| holders.get(layer)).min();
            let mut telling = layers.iter().filter(|layer| holders.get(*layer) == fewest);
            node.is_pulled = node.children == 0 && telling.any(|layer| pulled.contains(layer));
        }
    }

    /// A client skips the layers that it has, so it may have pulled only shared ones. If no pulled image explains such a layer, any
    /// image with it may be the client's.
    fn mark_possibly_pulled_images(&mut self) {
        let UsedRepository {
            content, pulled, ..
        } = self.repository;

        let mut unexplained = pulled.clone();
        for (manifest, node) in content.manifests.iter().zip(&self.manifests) {
            for layer in manifest.children.iter().filter(|_| node.is_pulled) {
                unexplained.remove(layer);
            }
        }

        for (manifest, node) in content.manifests.iter().zip(&mut self.manifests) {
            let mut layers = without_config(&manifest.children).iter();
            node.is_pulled |= node.children == 0 && layers.any(|it| unexplained.contains(it));
        }
    }

    fn count_pulled_holders(&mut self) {
        for at in 0..self.manifests.len() {
            if self.manifests[at].is_pulled {
                for layer in self.layers_of(at) {
                    self.layers[layer].pulled_holders += 1;
                }
            }
        }
    }

    /// The stored layers of a manifest, with its config.
    fn layers_of(&self, at: usize) -> Vec<usize> {
        let children = self.repository.content.manifests[at].children.iter();
        let blobs = children.filter(|child| !self.manifest_at.contains_key(*child));
        blobs
            .filter_map(|blob| self.layer_at.get(blob).copied())
            .collect()
    }

    /// A client that has the image asks only for its index. Its platform is unknown, so that use counts for all.
    fn pass_on_to_platforms(&mut self) {
        let mut checked = Vec::new();
        for (at, index) in self
            .manifests
            .iter()
            .enumerate()
            .filter(|(_, node)| node.children > 0)
        {
            let mut platforms = self.manifests_of(at);
            platforms.remove(&at);
            if platforms
                .iter()
                .all(|platform| self.manifests[*platform].used < index.used)
            {
                checked.extend(platforms.into_iter().map(|platform| (platform, index.used)));
            }
        }

        for (at, used) in checked {
            let platform = &mut self.manifests[at];
            platform.used = platform.used.max(used);
        }
    }

    /// A signature or an attestation stays as long as its image, although few clients pull it.
    fn pass_on_to_attachments(&mut self) {
        let mut attachments = HashMap::<usize, Vec<usize>>::new();
        for (at, manifest) in self.repository.content.manifests.iter().enumerate() {
            for subject in manifest
                .subjects
                .iter()
                .filter_map(|subject| self.manifest(*subject))
            {
                attachments.entry(subject).or_default().push(at);
            }
        }

        let mut pending: Vec<usize> = attachments.keys().copied().collect();
        while let Some(subject) = pending.pop() {
            let ManifestNode {
                used,
                is_pinned,
                is_pulled,
                ..
            } = self.manifests[subject];
            for at in attachments.get(&subject).into_iter().flatten() {
                let attachment = &mut self.manifests[*at];
                if attachment.used < used
                    || (is_pinned && !attachment.is_pinned)
                    || (is_pulled && !attachment.is_pulled)
                {
                    attachment.used = attachment.used.max(used);
                    attachment.is_pinned |= is_pinned;
                    attachment.is_pulled |= is_pulled;
                    pending.push(*at);
                }
            }
        }
    }

    /// The index of a manifest, by the digest that clients ask for.
    pub(super) fn manifest(&self, name: DigestId) -> Option<usize> {
        self.manifest_at.get(&name).copied()
    }

    /// The images that remain, as clients name them: manifests that no index contains.
    pub(super) fn images(&self) -> impl Iterator<Item = usize> {
        let manifests = self.manifests.iter().enumerate();
        let images = manifests.filter(|(_, node)| !node.is_gone && !self.has_parent(node));
        images.map(|(at, _)| at)
    }

    fn has_parent(&self, node: &ManifestNode) -> bool {
        node.parents.iter().any(|at| !self.manifests[*at].is_gone)
    }

    /// A manifest, and all below it.
    fn manifests_of(&self, at: usize) -> BTreeSet<usize> {
        let (mut found, mut pending) = (BTreeSet::new(), vec![at]);
        while let Some(at) = pending.pop() {
            if found.insert(at) {
                let children = self.repository.content.manifests[at].children.iter();
                pending.extend(children.filter_map(|child| self.manifest(*child)));
            }
        }
        found
    }

    /// Bytes of an image, with the layers that it shares with others.
    pub(super) fn size(&self, image: usize, sizes: &HashMap<DigestId, u64>) -> u64 {
        let content = &self.repository.content;
        let mut stored = HashSet::new();
        for at in self.manifests_of(image) {
            let manifest = &content.manifests[at];
            stored.insert(manifest.link.content);
            let layers = manifest.children.iter();
            let layers = layers.filter_map(|child| self.layer_at.get(child));
            stored.extend(layers.map(|layer| content.layers[*layer].content));
        }
        stored.iter().filter_map(|content| sizes.get(content)).sum()
    }

    /// Evicts an image with all manifests below it, except those that are pinned, tagged, or in another index.
    pub(super) fn evict_image(
        &mut self,
        image: usize,
        tagged: &HashSet<DigestId>,
        space: &mut UsedSpace<'_>,
    ) {
        let repository = self.repository;
        let mut pending = vec![image];
        while let Some(at) = pending.pop() {
            self.evict_manifest(at, space);
            let children = repository.content.manifests[at].children.iter();
            for child in children.filter(|child| !tagged.contains(child)) {
                if let Some(child) = self.manifest(*child) {
                    let node = &self.manifests[child];
                    if !self.has_parent(node) && !node.is_pinned && !node.is_gone {
                        pending.push(child);
                    }
                }
            }
        }
    }

    /// A layer that several images have, such as a distribution's, would keep the old ones for ever: its uses count for
    /// none.
    fn pass_on_uses(&mut self, holder: &[usize]) {
        for (layer, at) in holder.iter().enumerate() {
            if self.layers[layer].holders == 1 {
                let manifest = &mut self.manifests[*at];
                manifest.used = manifest.used.max(self.repository.layers[layer]);
            }
        }
        let mut pending: Vec<usize> = (0..self.manifests.len()).collect();
        while let Some(at) = pending.pop() {
            let ManifestNode {
                used, is_pulled, ..
            } = self.manifests[at];
            for parent in self.manifests[at].parents.clone() {
                let index = &mut self.manifests[parent];
                if index.used < used || (is_pulled && !index.is_pulled) {
                    index.used = index.used.max(used);
                    index.is_pulled |= is_pulled;
                    pending.push(parent);
                }
            }
        }
    }

    /// Evicts the layers of a manifest that no pulled image needs.
    pub(super) fn evict_unpulled_layers(&mut self, at: usize, space: &mut UsedSpace<'_>) {
        for layer in self.layers_of(at) {
            if self.layers[layer].pulled_holders == 0 {
                self.evict_layer(layer, space);
            }
        }
    }

    /// A manifest goes with the layers that no other one names, and with an index that was used only for it.
    pub(super) fn evict_manifest(&mut self, at: usize, space: &mut UsedSpace<'_>) {
        let mut pending = vec![at];
        while let Some(at) = pending.pop() {
            if std::mem::replace(&mut self.manifests[at].is_gone, true) {
                continue;
            }
            let repository = self.repository;
            let manifest = &repository.content.manifests[at];
            space.release(manifest.link.content);
            let was_pulled = usize::from(self.manifests[at].is_pulled);
            for layer in self.layers_of(at) {
                let node = &mut self.layers[layer];
                node.holders = node.holders.saturating_sub(1);
                node.pulled_holders = node.pulled_holders.saturating_sub(was_pulled);
                if node.holders == 0 {
                    self.evict_layer(layer, space);
                }
            }
            for parent in self.manifests[at].parents.clone() {
                let used = self.manifests[at].used;
                let parent_node = &mut self.manifests[parent];
                parent_node.children = parent_node.children.saturating_sub(1);
                if parent_node.children == 0 && parent_node.used == used {
                    pending.push(parent);
                }
            }
        }
    }

    pub(super) fn evict_layer(&mut self, at: usize, space: &mut UsedSpace<'_>) {
        if !std::mem::replace(&mut self.layers[at].is_gone, true) {
            space.release(self.repository.content.layers[at].content);
        }
    }

    /// `None` if everything stays.
    pub(super) fn evicted(self) -> Option<EvictedLinks> {
        let content = &self.repository.content;
        let manifests = content.manifests.iter().zip(&self.manifests);
        let manifests = manifests.filter(|(_, node)| node.is_gone);
        let layers = content.layers.iter().zip(&self.layers);
        let layers = layers.filter(|(_, node)| node.is_gone);
        let evicted = EvictedLinks {
            repository: content.name.clone(),
            manifests: manifests.map(|(manifest, _)| manifest.link.name).collect(),
            layers: layers.map(|(layer, _)| layer.name).collect(),
        };
        (!evicted.manifests.is_empty() || !evicted.layers.is_empty()).then_some(evicted)
    }
}

/// Update checkers read an image's config, so it shows a pull only if there is nothing else.
fn without_config(blobs: &[DigestId]) -> &[DigestId] {
    match blobs {
        [_config, layers @ ..] if !layers.is_empty() => layers,
        config => config,
    }
}

/// The stored content of the mirror. Repositories share it.
pub(super) struct UsedSpace<'a> {
    sizes: &'a HashMap<DigestId, u64>,
    /// The number of links to each digest.
    links: HashMap<DigestId, usize>,
    pub(super) size: u64,
    pub(super) unlinked: Vec<DigestId>,
}

impl<'a> UsedSpace<'a> {
    pub(super) fn new(repositories: &[UsedRepository], sizes: &'a HashMap<DigestId, u64>) -> Self {
        let mut links: HashMap<DigestId, usize> = HashMap::new();
        for UsedRepository { content, .. } in repositories {
            let manifests = content.manifests.iter().map(|manifest| &manifest.link);
            for link in manifests.chain(&content.layers) {
                *links.entry(link.content).or_default() += 1;
            }
        }
        let size = links.keys().filter_map(|content| sizes.get(content)).sum();
        Self {
            sizes,
            links,
            size,
            unlinked: Vec::new(),
        }
    }

    pub(super) fn size_of(&self, content: DigestId) -> u64 {
        self.sizes.get(&content).copied().unwrap_or(0)
    }

    fn release(&mut self, content: DigestId) {
        let Some(links) = self.links.get_mut(&content) else {
            return;
        };
        *links = links.saturating_sub(1);
        if *links == 0 {
            self.links.remove(&content);
            self.size -= self.size_of(content);
            self.unlinked.push(content);
        }
    }
}
