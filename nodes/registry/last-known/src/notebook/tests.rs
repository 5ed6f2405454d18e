use roadstead_oci::Algorithm;

use super::*;

fn digest(of: &str) -> Digest {
    Digest::of(Algorithm::Sha256, of.as_bytes())
}

fn name() -> Name {
    "app".parse().unwrap()
}

fn latest() -> Link {
    Link::Tag("latest".parse().unwrap())
}

fn found<'a>(name: &'a Name, link: &'a Link, target: Option<&'a Digest>) -> Finding<'a> {
    Finding {
        name,
        link,
        target,
        used: 0,
    }
}

#[test]
fn a_read_from_before_a_removal_confirms_nothing() {
    let (book, name, link) = (Notebook::new(9), name(), Link::Blob(digest("a")));
    let before = book.stamp(100);
    book.remove(&name, &link);
    book.confirm(before, found(&name, &link, None));
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 0);
    assert_eq!(book.unsure.take().len(), 1);

    book.confirm(book.stamp(101), found(&name, &link, None));
    let note = book.get(&name, &link).unwrap();
    assert_eq!((note.confirmed, note.needs_lookup), (101, false));
}

#[test]
fn a_late_read_does_not_move_a_tag_back() {
    let (book, name, link) = (Notebook::new(9), name(), latest());
    let (old, new) = (digest("old"), digest("new"));
    let before = book.stamp(100);
    book.confirm_push(book.stamp(100), found(&name, &link, Some(&new)));
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 100);
    book.confirm(before, found(&name, &link, Some(&old)));
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 0);

    // Nor if another program has moved it.
    let before = book.stamp(101);
    book.confirm(book.stamp(102), found(&name, &link, Some(&new)));
    book.confirm(before, found(&name, &link, Some(&old)));
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 0);
}

#[test]
fn the_default_stamp_confirms_nothing_and_keeps_an_equal_note() {
    let (book, name, link, target) = (Notebook::new(9), name(), latest(), digest("a"));
    let tag = found(&name, &link, Some(&target));
    book.confirm(ReadStamp::default(), tag);
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 0);
    book.confirm(book.stamp(100), tag);
    book.confirm(ReadStamp::default(), Finding { used: 200, ..tag });
    assert_eq!(book.get(&name, &link).unwrap().confirmed, 100);
}

#[test]
fn the_number_of_notes_is_limited() {
    let (book, name) = (Notebook::new(2), name());
    let links = ["a", "b", "c"].map(|it| Link::Blob(digest(it)));
    for link in &links {
        book.confirm(book.stamp(100), found(&name, link, None));
    }
    assert_eq!((book.count(), book.get(&name, &links[2])), (2, None));
    for link in &links {
        book.remove(&name, link);
    }
    assert_eq!((book.count(), book.names().len()), (0, 0));
}
