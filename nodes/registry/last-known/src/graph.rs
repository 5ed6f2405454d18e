//! How the entries of a repository lead to each other: a tag to its manifest, a manifest to its references.

use std::collections::HashSet;

use crate::link::Link;
use crate::table::{KnownLink, RepositoryTable};

fn children(entry: &KnownLink) -> impl Iterator<Item = Link> + '_ {
    let listed = entry.children.iter().flat_map(|all| all.iter().cloned());
    entry
        .target
        .clone()
        .map(Link::Manifest)
        .into_iter()
        .chain(listed)
}

/// The links that were used since this time, and that no such link leads to. Each has the time of its last use.
pub(crate) fn roots(entries: &RepositoryTable, since: u64) -> Vec<(u64, Link)> {
    let used = || entries.iter().filter(|(_, entry)| entry.used >= since);
    let below: HashSet<Link> = used().flat_map(|(_, entry)| children(entry)).collect();
    let roots = used().filter(|(link, _)| !below.contains(*link));
    roots
        .map(|(link, entry)| (entry.used, link.clone()))
        .collect()
}

/// These links, and the known ones that they lead to.
pub(crate) fn reachable(entries: &RepositoryTable, mut next: Vec<Link>) -> HashSet<Link> {
    let mut reached = HashSet::new();
    while let Some(link) = next.pop() {
        if let Some(entry) = entries.get(&link)
            && reached.insert(link)
        {
            next.extend(children(entry));
        }
    }
    reached
}

/// Passes each confirmation on to the known links below it. The garbage collection keeps what a link
/// leads to, and any other removal has left `needs_lookup`.
pub(crate) fn inherit(entries: &mut RepositoryTable) {
    let mut next: Vec<Link> = entries.keys().cloned().collect();
    while let Some(link) = next.pop() {
        let Some(parent) = entries.get(&link).cloned() else {
            continue;
        };
        for child in children(&parent) {
            if let Some(entry) = entries.get_mut(&child)
                && !entry.needs_lookup
                && entry.confirmed < parent.confirmed
            {
                entry.confirmed = parent.confirmed;
                next.push(child);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Digest};

    use super::*;

    #[test]
    fn a_tag_confirms_its_image_except_for_invalidated_links() {
        let [image, layer, deleted, unknown, other] =
            [1, 2, 3, 4, 5].map(|n| Digest::of(Algorithm::Sha256, &[n]));
        let [layer, deleted, unknown, other] = [layer, deleted, unknown, other].map(Link::Blob);
        let entry = |confirmed, used| KnownLink {
            confirmed,
            used,
            ..KnownLink::default()
        };
        let (tag, manifest) = (
            Link::Tag("v1".parse().unwrap()),
            Link::Manifest(image.clone()),
        );
        let mut entries = RepositoryTable::from([
            (tag.clone(), entry(90, 50)),
            (manifest.clone(), entry(10, 50)),
            (layer.clone(), entry(10, 50)),
            (deleted.clone(), entry(10, 50)),
            (other.clone(), entry(10, 5)),
        ]);
        entries.get_mut(&tag).unwrap().target = Some(image);
        let references = [layer.clone(), deleted.clone(), unknown];
        entries.get_mut(&manifest).unwrap().children = Some(references.into());
        entries.get_mut(&deleted).unwrap().invalidate();

        inherit(&mut entries);
        let confirmed = [&manifest, &layer, &deleted, &other].map(|link| entries[link].confirmed);
        assert_eq!((confirmed, entries.len()), ([90, 90, 0, 10], 5));
        assert_eq!(roots(&entries, 20), [(50, tag.clone())]);
        assert_eq!(roots(&entries, 1).len(), 2);
        assert_eq!(reachable(&entries, vec![tag]).len(), 4);
    }
}
