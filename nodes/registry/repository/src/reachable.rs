//! Decides which manifests stay.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use roadstead_oci::Name;
use roadstead_storage_driver::StorePath;

use crate::digest_ids::{DigestId, DigestSet};
use crate::references::{ManifestRefs, RefsByManifest};
use crate::refusal::CollectRefusal;

/// A push writes a manifest's link and its content within this time of each other.
const PUSH_TIME: Duration = Duration::from_mins(1);

/// How much of a tree of manifests goes in one collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Only its top, while clients push: a client may tag an untagged manifest before it is removed. So each manifest
    /// in the store keeps the content that it references, and a subject keeps its referrers.
    TopOnly,
    /// All of it, while no registry serves the store.
    WholeTrees,
}

#[derive(Debug, Clone, Copy)]
pub struct MarkRules {
    pub depth: Depth,
    /// Untagged manifests go, too.
    pub untagged: bool,
    /// Content of a lower age stays.
    pub grace: Duration,
    pub now: SystemTime,
}

impl MarkRules {
    /// Content of unknown age counts as young.
    pub fn is_young(&self, modified: Option<SystemTime>) -> bool {
        let is_old = |modified: SystemTime| {
            let age = self.now.duration_since(modified);
            age.is_ok_and(|age| age >= self.grace)
        };
        !self.grace.is_zero() && !modified.is_some_and(is_old)
    }
}

/// A repository with its manifests, sorted by digest.
#[derive(Debug)]
pub struct Repository {
    pub path: StorePath,
    /// `None` for an invalid name, which no request can reach.
    pub name: Option<Name>,
    /// It caches another registry: its untagged manifests go by their last use, which a collection does not know.
    pub is_mirror: bool,
    pub revisions: Vec<Revision>,
    /// Also those whose tag retention removed, while it can be restored, and those in use.
    pub tagged: Vec<DigestId>,
    /// Pulled by digest or marked, until they are added to `tagged` with their indexes.
    pub(crate) in_use: Vec<DigestId>,
    /// Manifests whose last tag retention removed, and when. They may go although others stay without a tag.
    pub(crate) released: HashMap<DigestId, SystemTime>,
    /// Entries that may reference any content of the repository.
    pub unreadable: Vec<UnreadableEntry>,
    pub implied: ImpliedManifests,
    /// Tags that may point to any manifest of the repository.
    pub(crate) unreadable_tags: Vec<UnreadableEntry>,
}

impl Repository {
    /// All manifests of a mirror or of a repository with an invalid name stay, and any content that an unreadable entry
    /// may reference.
    fn stays_whole(&self) -> bool {
        self.is_mirror || self.name.is_none() || self.has_unreadable()
    }

    /// Where a collection keeps untagged manifests, a tag that cannot be read matters only for the released ones.
    pub fn consider_unreadable_tags(&mut self, rules: &MarkRules) {
        if rules.untagged {
            let mut unreadable = std::mem::take(&mut self.unreadable_tags);
            unreadable.append(&mut self.unreadable);
            self.unreadable = unreadable;
        } else if !self.unreadable_tags.is_empty() {
            self.released.clear();
        }
    }

    pub fn has_unreadable(&self) -> bool {
        !self.unreadable.is_empty()
    }

    /// Whether the manifest was released, and not pushed again since.
    fn is_released(&self, revision: &Revision) -> bool {
        let released = self.released.get(&revision.name);
        let pushed = revision.modified;
        released
            .zip(pushed)
            .is_some_and(|(released, pushed)| pushed <= *released)
    }
}

/// The manifests of a repository that have no link.
#[derive(Debug, Default)]
pub struct ImpliedManifests {
    /// Those that tags name.
    pub tagged: Vec<DigestId>,
    /// Also those that indexes name, at any depth.
    pub all: HashSet<DigestId>,
}

/// A tag or a manifest that cannot be read.
#[derive(Debug)]
pub struct UnreadableEntry {
    pub path: String,
    pub refusal: CollectRefusal,
    /// The age of the manifest's link, if it is known.
    pub linked: Option<SystemTime>,
}

impl UnreadableEntry {
    pub fn new(path: &StorePath, refusal: CollectRefusal, linked: Option<SystemTime>) -> Self {
        let path = path.to_string();
        Self {
            path,
            refusal,
            linked,
        }
    }

    /// A manifest whose link is this new may be one that a client is pushing, with its content still to come.
    pub fn may_be_a_push(&self, rules: &MarkRules) -> bool {
        let is_new = |linked: SystemTime| {
            let age = rules.now.duration_since(linked);
            age.map_or(rules.depth == Depth::TopOnly, |age| age < PUSH_TIME)
        };
        matches!(self.refusal, CollectRefusal::MissingManifest(_))
            && self.linked.is_some_and(is_new)
    }
}

/// A link to a manifest.
#[derive(Debug, Clone, Copy)]
pub struct Revision {
    /// The digest in the link's path, by which tags and manifests reference it.
    pub name: DigestId,
    /// The digest that the link holds: where the content is stored.
    pub content: DigestId,
    /// A mirror has fetched it, and can fetch it and its children again.
    pub is_fetched: bool,
    pub modified: Option<SystemTime>,
}

/// For each repository, and each of its manifests, whether it stays.
pub fn kept_manifests(
    repositories: &[Repository],
    manifests: &RefsByManifest,
    rules: &MarkRules,
) -> Vec<Vec<bool>> {
    let all = |repository: &Repository| vec![true; repository.revisions.len()];
    if !rules.untagged && repositories.iter().all(|it| it.released.is_empty()) {
        return repositories.iter().map(all).collect();
    }
    let graphs: Vec<_> = repositories
        .iter()
        .map(|repository| ManifestGraph::new(repository, manifests))
        .collect();
    match rules.depth {
        Depth::TopOnly => all_but_tops(&graphs, rules),
        Depth::WholeTrees => reachable(&graphs, rules),
    }
}

/// The manifests of a repository with their references.
struct ManifestGraph<'a> {
    repository: &'a Repository,
    refs: Vec<Option<&'a ManifestRefs>>,
    /// The index of a manifest among the repository's revisions.
    index: HashMap<DigestId, usize>,
}

impl<'a> ManifestGraph<'a> {
    fn new(repository: &'a Repository, manifests: &'a RefsByManifest) -> Self {
        let revisions = repository.revisions.iter();
        Self {
            repository,
            refs: revisions
                .clone()
                .map(|it| manifests.get(&it.content))
                .collect(),
            index: revisions
                .enumerate()
                .map(|(at, it)| (it.name, at))
                .collect(),
        }
    }

    /// Child manifests that this repository lacks and another one may have. A mirror fetches them itself.
    fn missing_children(&self, refs: &'a ManifestRefs) -> impl Iterator<Item = DigestId> {
        let children = refs.manifests().iter().copied();
        let children = children.filter(|_| !self.repository.is_mirror);
        children.filter(|id| !self.index.contains_key(id))
    }

    fn is_young(&self, at: usize, rules: &MarkRules) -> bool {
        rules.is_young(self.repository.revisions[at].modified)
    }

    /// Whether the manifest stays although nothing leads to it. Referrers of a released manifest go with it.
    fn stays_untagged(&self, at: usize, rules: &MarkRules) -> bool {
        let subjects = self.refs[at].map_or(&[][..], ManifestRefs::subjects);
        let mut subjects = subjects.iter();
        !rules.untagged
            && !self.repository.is_released(&self.repository.revisions[at])
            && !subjects.any(|subject| self.repository.released.contains_key(subject))
    }
}

fn all_but_tops(graphs: &[ManifestGraph<'_>], rules: &MarkRules) -> Vec<Vec<bool>> {
    let (mut needed_by_others, mut present) = (HashSet::new(), DigestSet::default());
    for graph in graphs {
        for revision in &graph.repository.revisions {
            present.add(revision.name);
        }
        let refs = graph.refs.iter().flatten();
        needed_by_others.extend(refs.flat_map(|refs| graph.missing_children(refs)));
    }
    let kept = |graph: &ManifestGraph<'_>| {
        let refs = || graph.refs.iter().flatten();
        let mut referenced: HashSet<DigestId> =
            refs().flat_map(|refs| refs.children()).copied().collect();
        referenced.extend(&graph.repository.tagged);
        let revisions = graph.repository.revisions.iter().enumerate();
        let kept = revisions.map(|(at, Revision { name, .. })| {
            let subjects = graph.refs[at].map_or(&[][..], ManifestRefs::subjects);
            graph.repository.stays_whole()
                || referenced.contains(name)
                || needed_by_others.contains(name)
                || subjects.iter().any(|subject| present.contains(*subject))
                || graph.is_young(at, rules)
                || graph.stays_untagged(at, rules)
        });
        kept.collect()
    };
    graphs.iter().map(kept).collect()
}

/// Tagged manifests, their children, and the referrers of all of these in any repository.
fn reachable(graphs: &[ManifestGraph<'_>], rules: &MarkRules) -> Vec<Vec<bool>> {
    // A manifest is named by the index of its repository, and its index there.
    let mut referrers: HashMap<DigestId, Vec<(usize, usize)>> = HashMap::new();
    let (mut pending, mut reached) = (Vec::new(), Vec::new());
    for (of, graph) in graphs.iter().enumerate() {
        for (at, refs) in graph.refs.iter().enumerate() {
            for subject in refs.map_or(&[][..], ManifestRefs::subjects) {
                referrers.entry(*subject).or_default().push((of, at));
            }
            if graph.repository.is_mirror
                || graph.repository.has_unreadable()
                || graph.is_young(at, rules)
                || graph.stays_untagged(at, rules)
            {
                pending.push((of, at));
            }
        }
        reached.push(vec![false; graph.refs.len()]);
    }
    let find = |of: usize, id: DigestId| Some((of, *graphs[of].index.get(&id)?));
    for (of, graph) in graphs.iter().enumerate() {
        let tagged = graph.repository.tagged.iter();
        pending.extend(tagged.filter_map(|id| find(of, *id)));
    }
    let mut needed_by_others = HashSet::new();
    while let Some((of, at)) = pending.pop() {
        if std::mem::replace(&mut reached[of][at], true) {
            continue;
        }
        let graph = &graphs[of];
        let name = graph.repository.revisions[at].name;
        pending.extend(referrers.remove(&name).unwrap_or_default());
        let Some(refs) = graph.refs[at] else { continue };
        pending.extend(refs.children().iter().filter_map(|id| find(of, *id)));
        for id in graph.missing_children(refs) {
            if needed_by_others.insert(id) {
                pending.extend((0..graphs.len()).filter_map(|other| find(other, id)));
            }
        }
    }
    reached
}
