//! File times as pushes and as copies leave them.

use roadstead_oci::Algorithm;

use super::*;

const DAY: u64 = 86_400_000;

/// Milliseconds from some day on. `fraction` is 0 for a store that tells whole seconds.
fn at(millis: u64, fraction: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(20_000 * DAY + millis) + Duration::from_nanos(fraction)
}

/// A tag of its own image, with the time of the manifest's link and that of the tag.
type Files = (String, u64, u64);

/// Each span with the number of its tags.
fn found(files: &[Files], fraction: u64) -> Vec<(UnreliableCause, usize)> {
    let digest = |tag: &str| Digest::of(Algorithm::Sha256, tag.as_bytes());
    let images = files.iter().map(|(tag, _, pushed)| {
        let pushed = Some(at(*pushed, fraction));
        TaggedImage::new(tag.parse().unwrap(), digest(tag), pushed)
    });
    let images: Vec<_> = images.collect();
    let linked = files.iter().map(|it| (digest(&it.0), at(it.1, fraction)));
    let unreliable = find_unreliable_times(&images, &linked.collect::<Vec<_>>(), at(100 * DAY, 0));
    let tags = |times: &UnreliableTime| images.iter().filter(|it| times.contains(it)).count();
    unreliable.iter().map(|it| (it.cause, tags(it))).collect()
}

/// `v1` to `v20`.
fn releases(times: impl Fn(u64) -> (u64, u64)) -> Vec<Files> {
    let files = (1..=20).map(|n| (format!("v{n}"), times(n).0, times(n).1));
    files.collect()
}

fn pushes(names: &[impl ToString], pause: u64) -> Vec<Files> {
    let files = names.iter().zip(0..);
    let files = files.map(|(name, n)| (name.to_string(), n * pause, n * pause + 1));
    files.collect()
}

#[test]
fn the_times_of_pushes_are_reliable() {
    for (what, files) in [
        ("each day", releases(|n| (n * DAY, n * DAY + 5))),
        ("without a pause", releases(|n| (4 * n, 4 * n + 4))),
        ("one in each tick", releases(|n| (4 * n, 4 * n))),
        ("two at a time", releases(|n| (4 * n, 4 * n + 7))),
        ("`latest` after each", releases(|n| (900 * n + 50, 900 * n))),
        ("by digest a day later", releases(|n| (DAY + n, 9 * n))),
        ("tags dated by hand", releases(|n| (0, n * DAY))),
        ("backwards", pushes(&["v3", "v2", "v1"], 9)),
        ("two kinds", pushes(&["pr-10", "v1", "v2"], 9)),
        ("a backport", pushes(&["v1.10", "v1.11", "v1.9"], DAY)),
    ] {
        assert_eq!(found(&files, 1), [], "{what}");
    }
    let seconds = releases(|n| (n / 7 * 1000, n / 7 * 1000));
    assert_eq!(found(&seconds, 0), []);
    let mut rollback = releases(|n| (9 * n, 9 * n + 1));
    rollback[2] = ("v3".to_owned(), 500, 501);
    assert_eq!(found(&rollback, 1), []);
    let mut immutable = pushes(&["v1", "v2"], 9);
    immutable[0].1 = 30;
    assert_eq!(found(&immutable, 1), []);
}

#[test]
fn a_copy_is_found_in_any_order_and_at_any_speed() {
    for (what, files) in [
        ("manifests first", releases(|n| (n, 50 + n))),
        ("tags first", releases(|n| (50 + n, n))),
        ("within a tick", releases(|_| (0, 0))),
        ("over a tick", releases(|n| (0, n / 15 * 4))),
        (
            "tags first, over a tick",
            releases(|n| (4, n.min(2) / 2 * 4)),
        ),
        ("slowly", releases(|n| (n * 3000, 900_000 + n * 7000))),
        ("shuffled", releases(|n| (n * 7 % 20, n * 13 % 20))),
    ] {
        assert_eq!(found(&files, 1), [(UnreliableCause::Copied, 20)], "{what}");
    }
    for (what, files) in [
        ("slowly", releases(|n| (n / 10 * 1000, 2000 + n / 5 * 1000))),
        ("a few in the next second", releases(|n| (0, n / 18 * 1000))),
        ("one in the next second", releases(|n| (0, n / 20 * 1000))),
    ] {
        assert_eq!(found(&files, 0), [(UnreliableCause::Copied, 20)], "{what}");
    }
}

#[test]
fn pushes_before_and_after_a_copy_keep_their_times() {
    for (copied, cause) in [
        (10, UnreliableCause::Copied),
        (2, UnreliableCause::Parallel),
    ] {
        let files = releases(|n| match n {
            _ if n <= copied => (1550 + n, 1570 + n),
            _ => (100 * n, 100 * n + 1),
        });
        let files: Vec<Files> = files.into_iter().filter(|it| it.0 != "v16").collect();
        let copied = usize::try_from(copied).unwrap();
        assert_eq!(found(&files, 1), [(cause, copied)]);
    }
}

#[test]
fn pushes_in_the_order_of_the_tag_list_are_found() {
    let versions: Vec<String> = (1..=20).map(|n| format!("v1.{n}")).collect();
    let commits = (0..12_u8).map(|n| Digest::of(Algorithm::Sha256, &[n]));
    let commits = commits
        .map(|it| it.hex().split_at(7).0.to_owned())
        .collect();
    let few = ["v1.9", "v1.10", "v1.11"].map(str::to_owned).to_vec();
    for mut names in [versions, commits, few] {
        names.sort();
        for pause in [30, 600_000] {
            let expected = [(UnreliableCause::NameOrder, names.len())];
            assert_eq!(found(&pushes(&names, pause), 1), expected, "{names:?}");
        }
    }
}

#[test]
fn times_in_the_future_are_found() {
    let files = releases(|n| (n, if n > 2 { n * DAY } else { 200 * DAY + n }));
    assert_eq!(found(&files, 1), [(UnreliableCause::Future, 2)]);
}
