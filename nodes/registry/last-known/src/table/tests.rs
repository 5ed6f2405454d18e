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
    let (table, name, link) = (LinkTable::new(9), name(), Link::Blob(digest("a")));
    let before = table.stamp(100);
    table.remove(&name, &link);
    table.confirm(before, found(&name, &link, None));
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 0);
    assert_eq!(table.unsure.take().len(), 1);

    table.confirm(table.stamp(101), found(&name, &link, None));
    let entry = table.get(&name, &link).unwrap();
    assert_eq!((entry.confirmed, entry.needs_lookup), (101, false));
}

#[test]
fn a_late_read_does_not_move_a_tag_back() {
    let (table, name, link) = (LinkTable::new(9), name(), latest());
    let (old, new) = (digest("old"), digest("new"));
    let before = table.stamp(100);
    table.confirm_push(table.stamp(100), found(&name, &link, Some(&new)));
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 100);
    table.confirm(before, found(&name, &link, Some(&old)));
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 0);

    // Nor if another program has moved it.
    let before = table.stamp(101);
    table.confirm(table.stamp(102), found(&name, &link, Some(&new)));
    table.confirm(before, found(&name, &link, Some(&old)));
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 0);
}

#[test]
fn the_default_stamp_confirms_nothing_and_keeps_an_equal_entry() {
    let (table, name, link, target) = (LinkTable::new(9), name(), latest(), digest("a"));
    let tag = found(&name, &link, Some(&target));
    table.confirm(ReadStamp::default(), tag);
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 0);
    table.confirm(table.stamp(100), tag);
    table.confirm(ReadStamp::default(), Finding { used: 200, ..tag });
    assert_eq!(table.get(&name, &link).unwrap().confirmed, 100);
}

#[test]
fn the_number_of_entries_is_limited() {
    let (table, name) = (LinkTable::new(2), name());
    let links = ["a", "b", "c"].map(|it| Link::Blob(digest(it)));
    for link in &links {
        table.confirm(table.stamp(100), found(&name, link, None));
    }
    assert_eq!((table.count(), table.get(&name, &links[2])), (2, None));
    for link in &links {
        table.remove(&name, link);
    }
    assert_eq!((table.count(), table.names().len()), (0, 0));
}
