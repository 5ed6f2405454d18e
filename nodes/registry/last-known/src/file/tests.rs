use super::*;

const GOLDEN: &str = include_str!("../../tests/golden/last-known-1.txt");

fn sample() -> (TableHeader, Name, Vec<(Link, KnownLink)>) {
    let header = TableHeader {
        storage: "sha256:5".to_owned(),
        saved: 1_800_000_100,
        worked: 1_800_000_090,
        was_failing: true,
        position: ClusterPosition {
            deletions: Some(7),
            collection: 3,
            ..ClusterPosition::default()
        },
        token_files: Some(vec!["01.json".to_owned(), "01.revoked".to_owned()]),
        short_names: None,
        mirror_logins: None,
    };
    let [image, layer] = [b"image", b"layer"].map(|it| Digest::of(Algorithm::Sha256, it));
    let entry = |target| KnownLink {
        target,
        confirmed: 1_800_000_080,
        used: 1_800_000_000,
        ..KnownLink::default()
    };
    let mut invalidated = entry(None);
    invalidated.invalidate();
    let entries = vec![
        (Link::Tag("v1".parse().unwrap()), entry(Some(image.clone()))),
        (Link::Manifest(image), entry(None)),
        (Link::Blob(layer), invalidated),
        (Link::Public, entry(None)),
    ];
    (header, "prod/app".parse().unwrap(), entries)
}

fn encode(limit: usize) -> (bool, String) {
    let (header, name, entries) = sample();
    let mut writer = TableEncoder::new(header, limit);
    writer.add(&name, entries.iter().map(|(link, entry)| (link, entry)));
    (writer.is_complete, writer.finish())
}

#[test]
fn the_file_has_its_frozen_bytes() {
    assert_eq!(encode(usize::MAX), (true, GOLDEN.to_owned()));
    let (header, name, entries) = sample();
    let repositories = HashMap::from([(name, entries.into_iter().collect())]);
    assert_eq!(decode(GOLDEN), Some((header, repositories)));
}

#[test]
fn the_short_names_have_their_frozen_bytes() {
    let frozen = include_str!("../../tests/golden/last-known-1-short-names.txt");
    let (header, _) = decode(frozen).unwrap();
    assert_eq!(header.short_names, Some(vec!["hub/own".to_owned()]));
    assert_eq!(TableEncoder::new(header, usize::MAX).finish(), frozen);
}

#[test]
fn the_logins_of_mirrors_have_their_frozen_bytes() {
    let frozen = include_str!("../../tests/golden/last-known-1-mirror-logins.txt");
    let (header, _) = decode(frozen).unwrap();
    assert_eq!(
        header.mirror_logins.as_deref().unwrap(),
        ["/", "hub/", "former/private"]
    );
    assert_eq!(TableEncoder::new(header, usize::MAX).finish(), frozen);
}

#[test]
fn a_torn_or_changed_file_counts_as_absent() {
    for end in 0..GOLDEN.len() {
        assert_eq!(decode(GOLDEN.get(..end).unwrap()), None);
    }
    assert_eq!(decode(&GOLDEN.replace("tag v1", "tag v2")), None);
    assert_eq!(decode(&GOLDEN.replacen("known 1", "known 2", 1)), None);
}

#[test]
fn entries_beyond_the_limit_are_left_out() {
    let limit = GOLDEN.len() - 100;
    let (is_complete, text) = encode(limit);
    assert!(!is_complete && text.len() <= limit);
    assert!(decode(&text).is_some());
}

#[test]
fn moves_have_their_frozen_bytes() {
    let frozen = include_str!("../../tests/golden/last-known-1-moves.txt");
    let (name, tag): (Name, Tag) = ("prod/app".parse().unwrap(), "v1".parse().unwrap());
    let before = frozen.strip_suffix(&moved_line(&name, &tag)).unwrap();
    let (header, entries) = decode(before).unwrap();
    assert_eq!(header.position.tags, Some((2, 1, 40)));
    let mut writer = TableEncoder::new(header, usize::MAX);
    writer.add(&name, entries[&name].iter());
    assert_eq!(writer.finish(), before);
    assert_eq!(
        decode(frozen).unwrap().1[&name][&Link::Tag(tag)].confirmed,
        0
    );
    assert_eq!(decode(frozen.trim_end()), None);
}
