//! The one rule for which manifests stay. It does no I/O.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use crate::digest_ids::DigestId;
use crate::graph::{ManifestGraph, Node};
use crate::inventory::Inventory;
use crate::view::{Hold, RepositoryView, Revision, Roots};

/// Whether a collection removes only the top manifest of an unneeded image, or all its manifests at once.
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
    /// Content that is younger than this stays.
    pub grace: Duration,
    pub now: SystemTime,
}

impl MarkRules {
    /// The rules of a collection without options, while no registry serves the store.
    pub const PLAIN: Self = Self {
        depth: Depth::WholeTrees,
        untagged: false,
        grace: Duration::ZERO,
        now: SystemTime::UNIX_EPOCH,
    };

    /// Content of unknown age counts as young.
    pub fn is_young(&self, modified: Option<SystemTime>) -> bool {
        if self.grace.is_zero() {
            return false;
        }

        let age = modified.and_then(|modified| self.now.duration_since(modified).ok());
        age.is_none_or(|age| age < self.grace)
    }
}

/// A node of the graph that passes its hold on to all manifests below it. Sorts by the strength of the hold.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    hold: Hold,
    node: Node,
}

/// Decides why each manifest of each repository is kept: by its own hold, or a stronger one of its index or subject.
///
/// The result is in the order of `views`, and of the revisions in each.
pub fn holds(views: &[RepositoryView], inventory: &Inventory, rules: &MarkRules) -> Vec<Vec<Hold>> {
    let graph = ManifestGraph::new(views, inventory);
    let least_passed_on = match rules.depth {
        Depth::TopOnly => Hold::BelowTop,
        Depth::WholeTrees => Hold::Released,
    };

    let mut all_holds = Vec::new();
    let mut holders = Vec::new();
    for (repository, view) in (0..).zip(views) {
        let own = own_holds(view, inventory, rules);

        for (revision, hold) in view.revisions.iter().zip(&own) {
            let node = Node::Manifest(repository, revision.name);
            if graph.successors(node).next().is_some() {
                let hold = least_passed_on.max(*hold);
                holders.push(Holder { hold, node });
            }
        }
        for &(hold, subject) in &view.roots.subjects {
            let node = Node::Subject(subject);
            holders.push(Holder { hold, node });
        }

        all_holds.push(own);
    }
    pass_on(&graph, views, holders, &mut all_holds);

    // A deleted index keeps its referrers for as long as it can be restored.
    let mut deleted_indexes = Vec::new();
    for (view, holds) in views.iter().zip(&all_holds) {
        for (index, hold) in restorable_indexes(view, holds) {
            if hold > Hold::BelowTop {
                let node = Node::Subject(index);
                deleted_indexes.push(Holder { hold, node });
            }
        }
    }
    pass_on(&graph, views, deleted_indexes, &mut all_holds);

    all_holds
}

/// Raises the hold of each manifest to that of the strongest holder above it.
fn pass_on(
    graph: &ManifestGraph,
    views: &[RepositoryView],
    mut holders: Vec<Holder>,
    all_holds: &mut [Vec<Hold>],
) {
    if holders.is_empty() {
        return;
    }

    // The strongest first, so that each node is visited once.
    holders.sort_unstable();
    let mut reached_by = HashMap::<Node, &Holder>::new();
    for holder in holders.iter().rev() {
        graph.descend(holder.node, |node| match reached_by.entry(node) {
            Entry::Occupied(_) => false,
            Entry::Vacant(unreached) => {
                unreached.insert(holder);
                true
            }
        });
    }

    for ((repository, view), holds) in (0..).zip(views).zip(all_holds) {
        for (revision, hold) in view.revisions.iter().zip(holds) {
            if let Some(holder) = reached_by.get(&Node::Manifest(repository, revision.name)) {
                *hold = holder.hold.max(*hold);
            }
        }
    }
}

/// The hold of each revision before indexes and subjects pass theirs on.
fn own_holds(view: &RepositoryView, inventory: &Inventory, rules: &MarkRules) -> Vec<Hold> {
    let named = named_holds(view, inventory);

    // Referrers are released with their subject.
    let is_released = |revision: &Revision| {
        let released = &view.roots.released;
        let subjects = inventory.refs(revision.content).subjects();
        released.contains(&revision.name) || subjects.iter().any(|id| released.contains(id))
    };

    // An online collection keeps a repository with an invalid name: nodes need the name to announce a removal.
    let is_nameless = view.name.is_none() && rules.depth == Depth::TopOnly;

    let hold_of = |revision: &Revision| match named.get(&revision.name) {
        Some(hold) => *hold,
        None if view.has_unreadable() || is_nameless => Hold::Damage,
        None if view.is_mirror => Hold::Mirrored,
        None if rules.is_young(revision.modified) => Hold::Young,
        None if rules.untagged || is_released(revision) => Hold::Released,
        None => Hold::Unused,
    };
    view.revisions.iter().map(hold_of).collect()
}

/// The strongest hold of each manifest that a tag or a record names.
fn named_holds(view: &RepositoryView, inventory: &Inventory) -> HashMap<DigestId, Hold> {
    let mut named = images_in_use(view, inventory);
    named.extend(&view.roots.held);
    named.extend(&view.roots.removed_parts);
    named.extend(
        view.roots
            .undoable
            .iter()
            .map(|(id, date)| (Hold::Dated(*date), *id)),
    );

    // The push of a referrer begins no undo period: a signature follows its image.
    for revision in &view.revisions {
        if let Some(date) = view.roots.pushed.get(&revision.name)
            && inventory.refs(revision.content).subjects().is_empty()
        {
            named.push((Hold::Dated(*date), revision.name));
        }
    }

    // Sorts the strongest hold last, so that it replaces a manifest's other holds in the map.
    named.sort_unstable();
    named.extend(view.roots.tagged.iter().map(|id| (Hold::Tagged, *id)));
    named.into_iter().map(|(hold, id)| (id, hold)).collect()
}

/// Each index with each of its platforms, and each subject with each of its referrers.
fn links<'a>(
    view: &'a RepositoryView,
    inventory: &'a Inventory,
) -> impl Iterator<Item = (DigestId, DigestId)> + 'a {
    view.revisions.iter().flat_map(|revision| {
        let references = inventory.refs(revision.content);
        let platforms = references.manifests().iter();
        let subjects = references.subjects().iter();

        platforms
            .map(|platform| (revision.name, *platform))
            .chain(subjects.map(|subject| (*subject, revision.name)))
    })
}

/// Manifests in use keep the indexes above them, and so the other platforms and the signatures of their image.
fn images_in_use(view: &RepositoryView, inventory: &Inventory) -> Vec<(Hold, DigestId)> {
    let mut indexes_above: HashMap<DigestId, Vec<DigestId>> = HashMap::new();
    for revision in &view.revisions {
        for child in inventory.refs(revision.content).manifests() {
            indexes_above.entry(*child).or_default().push(revision.name);
        }
    }

    let deleted_indexes = view.roots.deleted_indexes.iter();
    let parts_of_deleted: HashSet<_> = deleted_indexes.flat_map(|index| &index.parts).collect();

    let mut pending = view.roots.in_use.clone();
    let mut pulled_before_deletion = view.roots.pulled_before_deletion.clone();
    for (date, pull) in view.roots.untagged_pulls.running(links(view, inventory)) {
        let hold = Hold::Dated(date);
        if pull.is_before_deletion {
            pulled_before_deletion.push((hold, pull.manifest));
        } else {
            pending.push((hold, pull.manifest));
        }
    }

    // Each pull of a deleted index has pulled a platform. So these pulls count only if they may have been for another index.
    for (hold, platform) in pulled_before_deletion {
        if let Some(indexes) = indexes_above.get(&platform)
            && indexes
                .iter()
                .any(|index| !parts_of_deleted.contains(index))
        {
            pending.push((hold, platform));
        }
    }

    // The strongest hold goes first, since each manifest passes a hold up only once.
    pending.sort_unstable();
    let mut found = Vec::new();
    while let Some((hold, id)) = pending.pop() {
        found.push((hold, id));
        let indexes = indexes_above.remove(&id).unwrap_or_default();
        pending.extend(indexes.into_iter().map(|index| (hold, index)));
    }
    found
}

/// The deleted indexes whose platforms are all there, each with the weakest hold among them. Such an index keeps its bytes for as
/// long, so that it can be restored. It does not if tags keep all its platforms, since that would never end.
pub fn restorable_indexes(view: &RepositoryView, holds: &[Hold]) -> Vec<(DigestId, Hold)> {
    if view.roots.deleted_indexes.is_empty() {
        return Vec::new();
    }

    let ids = view.revisions.iter().map(|revision| revision.name);
    let hold_by_id: HashMap<DigestId, &Hold> = ids.zip(holds).collect();

    let mut restorable = Vec::new();
    for index in &view.roots.deleted_indexes {
        let part_holds = index.parts.iter().map(|part| hold_by_id.get(part).copied());
        // `None` is the minimum, so one missing platform leaves the index out.
        if let Some(&weakest) = part_holds.min().flatten()
            && weakest != Hold::Tagged
        {
            restorable.push((index.id, weakest));
        }
    }
    restorable
}

/// The selected manifests, and those that only they keep, such as their platforms and signatures.
///
/// `tags` has the manifest of each tag, and its subject if the tag makes it an attachment.
pub fn manifests_to_delete(
    view: &RepositoryView,
    inventory: &Inventory,
    selected: &[DigestId],
    tags: &[(DigestId, Option<DigestId>)],
) -> HashSet<DigestId> {
    let reached = kept_by(view, inventory, tags, selected.to_vec());

    // The manifests outside the selected images stay, and so do tagged ones, except for attachments of those images.
    let mut staying = Vec::from_iter(&view.linked() - &reached);
    for &(manifest, subject) in tags {
        if subject.is_none_or(|subject| !reached.contains(&subject)) {
            staying.push(manifest);
        }
    }

    // A platform stays if it had a tag of its own that can still be restored. Being in use does not keep it: each pull of
    // the selected index has also pulled a platform.
    staying.extend(view.roots.held.iter().map(|(_, id)| *id));
    staying.retain(|id| !selected.contains(id));

    let mut deleted = &reached - &kept_by(view, inventory, tags, staying);
    deleted.extend(selected);
    deleted
}

/// The manifests that a collection of untagged manifests would keep if only `keepers` had tags, and no records existed.
///
/// `tags` only serves to link attachments to their subjects.
fn kept_by(
    view: &RepositoryView,
    inventory: &Inventory,
    tags: &[(DigestId, Option<DigestId>)],
    keepers: Vec<DigestId>,
) -> HashSet<DigestId> {
    let attachments = tags
        .iter()
        .filter_map(|&(manifest, subject)| subject.map(|subject| (subject, manifest)))
        .collect();

    let mut supposed = view.clone();
    supposed.is_mirror = false;
    supposed.roots = Roots {
        tagged: keepers,
        attachments,
        ..Roots::default()
    };

    let rules = MarkRules {
        untagged: true,
        ..MarkRules::PLAIN
    };
    let supposed_holds = holds(&[supposed], inventory, &rules).concat();

    view.revisions
        .iter()
        .zip(supposed_holds)
        .filter(|(_, hold)| *hold != Hold::Released)
        .map(|(revision, _)| revision.name)
        .collect()
}

#[cfg(test)]
mod tests;
