//! How manifests keep each other: an index its manifests, and a subject its referrers.

use std::collections::HashSet;

use crate::digest_ids::{DigestId, DigestSet};
use crate::inventory::Inventory;
use crate::view::RepositoryView;

/// A vertex of the graph. Edges between repositories pass through a shared vertex, which keeps their number linear.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Node {
    /// A manifest, with the position of its repository among the views.
    Manifest(u32, DigestId),
    /// A manifest as a subject: it leads to its referrers in all repositories.
    Subject(DigestId),
    /// From an index whose repository lacks this manifest to all repositories that have it.
    Missing(DigestId),
}

/// The sorted edges between manifests. An image without an index or referrers has none.
#[derive(Debug, Default)]
pub struct ManifestGraph(Vec<(Node, Node)>);

impl ManifestGraph {
    pub fn new(views: &[RepositoryView], inventory: &Inventory) -> Self {
        let (mut subjects, mut missing) = (DigestSet::default(), DigestSet::default());
        let mut edges = Vec::new();
        for (at, view) in (0..).zip(views) {
            let (linked, mut referrers) = (view.linked(), view.roots.attachments.clone());
            for revision in &view.revisions {
                let node = Node::Manifest(at, revision.name);
                let refs = inventory.refs(revision.content);
                // A manifest stays wherever another one names it, also among the layers.
                let children = refs.children().iter().filter(|id| linked.contains(id));
                edges.extend(children.map(|id| (node, Node::Manifest(at, *id))));
                // A mirror fetches the manifests that it lacks.
                let lacks = |id: &&DigestId| !view.is_mirror && !linked.contains(id);
                for id in refs.manifests().iter().filter(lacks) {
                    missing.add(*id);
                    edges.push((node, Node::Missing(*id)));
                }
                referrers.extend(refs.subjects().iter().map(|id| (*id, revision.name)));
            }
            for (subject, referrer) in referrers {
                subjects.add(subject);
                edges.push((Node::Subject(subject), Node::Manifest(at, referrer)));
            }
        }
        for (at, view) in (0..).zip(views) {
            for id in view.revisions.iter().map(|it| it.name) {
                let node = Node::Manifest(at, id);
                edges.extend(subjects.contains(id).then_some((node, Node::Subject(id))));
                edges.extend(missing.contains(id).then_some((Node::Missing(id), node)));
            }
        }
        edges.sort_unstable();
        Self(edges)
    }

    pub(crate) fn successors(&self, node: Node) -> impl Iterator<Item = Node> {
        let edges = self.0[self.0.partition_point(|it| it.0 < node)..].iter();
        edges.map_while(move |(from, to)| (*from == node).then_some(*to))
    }

    /// Visits the nodes below `root`, and goes on below those for which `is_new` is true.
    pub(crate) fn descend(&self, root: Node, mut is_new: impl FnMut(Node) -> bool) {
        let mut pending = vec![root];
        while let Some(node) = pending.pop() {
            pending.extend(self.successors(node).filter(|it| is_new(*it)));
        }
    }

    /// In the graph of one repository: the manifests that these list, and all their referrers, recursively.
    pub fn below(&self, roots: impl IntoIterator<Item = DigestId>) -> HashSet<DigestId> {
        let mut found = HashSet::new();
        for id in roots {
            for root in [Node::Manifest(0, id), Node::Subject(id)] {
                self.descend(root, |node| match node {
                    Node::Manifest(_, id) => found.insert(id),
                    Node::Subject(_) | Node::Missing(_) => true,
                });
            }
        }
        found
    }
}
