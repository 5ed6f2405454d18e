//! How the notes of a repository lead to each other: a tag to its manifest, a manifest to its references.

use std::collections::HashSet;

use crate::link::Link;
use crate::notebook::{Note, RepositoryNotes};

fn children(note: &Note) -> impl Iterator<Item = Link> + '_ {
    let listed = note.children.iter().flat_map(|all| all.iter().cloned());
    note.target
        .clone()
        .map(Link::Manifest)
        .into_iter()
        .chain(listed)
}

/// The links that were used since this time, and that no such link leads to. Each has the time of its last use.
pub(crate) fn roots(notes: &RepositoryNotes, since: u64) -> Vec<(u64, Link)> {
    let used = || notes.iter().filter(|(_, note)| note.used >= since);
    let below: HashSet<Link> = used().flat_map(|(_, note)| children(note)).collect();
    let roots = used().filter(|(link, _)| !below.contains(*link));
    roots
        .map(|(link, note)| (note.used, link.clone()))
        .collect()
}

/// These links, and the noted ones that they lead to.
pub(crate) fn reachable(notes: &RepositoryNotes, mut next: Vec<Link>) -> HashSet<Link> {
    let mut reached = HashSet::new();
    while let Some(link) = next.pop() {
        if let Some(note) = notes.get(&link)
            && reached.insert(link)
        {
            next.extend(children(note));
        }
    }
    reached
}

/// Passes each confirmation on to the noted links below it. The garbage collection keeps what a link
/// leads to, and any other removal has left `needs_lookup`.
pub(crate) fn inherit(notes: &mut RepositoryNotes) {
    let mut next: Vec<Link> = notes.keys().cloned().collect();
    while let Some(link) = next.pop() {
        let Some(parent) = notes.get(&link).cloned() else {
            continue;
        };
        for child in children(&parent) {
            if let Some(note) = notes.get_mut(&child)
                && !note.needs_lookup
                && note.confirmed < parent.confirmed
            {
                note.confirmed = parent.confirmed;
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
    fn a_tag_confirms_its_image_except_for_links_in_doubt() {
        let [image, layer, deleted, unnoted, other] =
            [1, 2, 3, 4, 5].map(|n| Digest::of(Algorithm::Sha256, &[n]));
        let [layer, deleted, unnoted, other] = [layer, deleted, unnoted, other].map(Link::Blob);
        let note = |confirmed, used| Note {
            confirmed,
            used,
            ..Note::default()
        };
        let (tag, manifest) = (
            Link::Tag("v1".parse().unwrap()),
            Link::Manifest(image.clone()),
        );
        let mut notes = RepositoryNotes::from([
            (tag.clone(), note(90, 50)),
            (manifest.clone(), note(10, 50)),
            (layer.clone(), note(10, 50)),
            (deleted.clone(), note(10, 50)),
            (other.clone(), note(10, 5)),
        ]);
        notes.get_mut(&tag).unwrap().target = Some(image);
        let references = [layer.clone(), deleted.clone(), unnoted];
        notes.get_mut(&manifest).unwrap().children = Some(references.into());
        notes.get_mut(&deleted).unwrap().doubt();

        inherit(&mut notes);
        let confirmed = [&manifest, &layer, &deleted, &other].map(|link| notes[link].confirmed);
        assert_eq!((confirmed, notes.len()), ([90, 90, 0, 10], 5));
        assert_eq!(roots(&notes, 20), [(50, tag.clone())]);
        assert_eq!(roots(&notes, 1).len(), 2);
        assert_eq!(reachable(&notes, vec![tag]).len(), 4);
    }
}
