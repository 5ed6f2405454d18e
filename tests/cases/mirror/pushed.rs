//! Images that were pushed before their repository became a mirror's stay, and caches of any origin expire.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Image, Kind, MockUpstream, Options, Registry, Run, Seaweed, scratch, wait_until,
};

use super::operators::mirror;
use super::{mirrors, platforms, proxy};
use crate::cluster::nodes::Cluster;

/// The first pass begins some seconds after the start.
const EVICTED_WITHIN: Duration = Duration::from_mins(1);

const APP: &str = "partner/app";

fn image(seed: u64) -> Content {
    Image::new(seed).layer_size(100).build()
}

fn on(root: &Path, settings: &str) -> Registry {
    Registry::roadstead(Options::default().root(root).yaml(settings))
}

fn partner(upstream: &MockUpstream, settings: &str) -> String {
    mirrors(&[("partner", &upstream.url(), settings)])
}

/// Gives all files below the directory one time.
pub(super) fn age(directory: &Path, days: u32) {
    Run::new("find")
        .arg(directory)
        .args(["-exec", "touch", "--date"])
        .args([&format!("{days} days ago"), "{}", "+"])
        .ok();
}

fn is_stored(root: &Path, content: &Content) -> bool {
    let hex = content.root().digest.hex();
    let blobs = root.join("docker/registry/v2/blobs/sha256");
    blobs.join(hex.split_at(2).0).join(hex).is_dir()
}

/// Waits until the repository has a link to each blob: clients get the last bytes before that.
pub(super) fn fetch(registry: &Registry, name: &str, tag: &str, content: &Content) {
    registry.repository(name).assert_serves(tag, content);
    let image = format!("{name}:{tag}");
    let prefetch = ["prefetch", "--platform", "all", &image];
    mirror(&registry.config(), &prefetch).ok();
}

/// The unmanaged repositories with the number of their images.
fn unmanaged(config: &Path) -> Vec<(String, u64)> {
    let status = mirror(config, &["status", "--json"]).ok().json();
    let listed = status["mirrors"][0]["unmanaged"].as_array();
    let listed = listed.into_iter().flatten().map(|it| {
        let name = it["repository"].as_str().expect("a name");
        (name.to_owned(), it["images"].as_u64().expect("a number"))
    });
    listed.collect()
}

#[test]
fn pushed_images_outlive_the_cached_ones_beside_them() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let (own, copied, cached) = (platforms(300), image(301), image(302));
    let mut plain = on(root.path(), "");
    for (tag, content) in [("own", &own), ("copied", &copied), ("other", &image(303))] {
        plain.repository(APP).push(tag, content);
    }
    plain.stop();
    age(root.path(), 30);
    for (tag, content) in [("copied", &copied), ("other", &cached), ("cached", &cached)] {
        upstream.push("app", tag, content);
    }
    let debug = "REGISTRY_HTTP_DEBUG_ADDR";
    let options = Options::default().root(root.path());
    let options = options.env(debug, "127.0.0.1:0");
    let options = options.env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true");
    let registry = Registry::roadstead(options.yaml(&partner(&upstream, "ttl: 1s")));
    let repository = registry.repository(APP);
    let assert_pushed_are_served = || {
        repository.assert_serves("own", &own);
        repository.assert_serves("copied", &copied);
        repository.assert_serves("other", &image(303));
    };
    assert_pushed_are_served();
    repository.assert_serves("cached", &cached);
    wait_until("the cached image is gone", EVICTED_WITHIN, || {
        !is_stored(root.path(), &cached)
    });
    upstream.remove("app");
    assert_pushed_are_served();

    let (config, log) = (registry.config(), registry.log());
    let is_warning = |line: &&str| line.contains(APP) && line.contains("mirror adopt");
    assert_eq!(log.lines().filter(is_warning).count(), 1, "{log}");
    let checked = command().arg("check").arg(&config).ok().text();
    assert!(checked.lines().any(|line| is_warning(&line)), "{checked}");
    let (_, address) = log.split_once("debug server listening ").expect("a line");
    let address = address.split('"').next().expect("an address");
    let metrics = roadstead_tests::Client::new(&format!("http://{address}")).get("/metrics");
    let line = format!("roadstead_mirror_unmanaged_images{{repository=\"{APP}\"}} 3");
    assert!(metrics.text().contains(&line), "{}", metrics.text());

    for command in ["evict", "refresh"] {
        let refused = mirror(&config, &[command, "partner/app:other"]).fails();
        assert!(
            refused.stderr.contains("mirror adopt"),
            "{}",
            refused.printed()
        );
    }
    mirror(&config, &["adopt", "partner/app:other"]).ok();
    assert_eq!(unmanaged(&config), [(APP.to_owned(), 2)]);
    mirror(&config, &["adopt", "--all"]).ok();
    assert_eq!(unmanaged(&config), []);
}

#[test]
fn pushes_between_two_times_as_a_mirror_stay() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let settings = partner(&upstream, "freshness: 0s");
    let [again, tagged, cached, moved] = [310, 311, 312, 313].map(image);
    let mut first = on(root.path(), &settings);
    for (tag, content) in [("again", &again), ("tagged", &tagged), ("cached", &cached)] {
        upstream.push("app", tag, content);
        fetch(&first, APP, tag, content);
    }
    first.stop();
    let mut plain = on(root.path(), "");
    plain.repository(APP).push("again", &again);
    plain.repository(APP).push("mine", &tagged);
    plain.stop();
    // A copy without times hides that this link was written again.
    let revisions = "docker/registry/v2/repositories/partner/app/_manifests/revisions/sha256";
    age(
        &root.path().join(revisions).join(tagged.root().digest.hex()),
        1,
    );

    let second = on(root.path(), &settings);
    let repository = second.repository(APP);
    for tag in ["again", "mine", "cached"] {
        upstream.push("app", tag, &moved);
    }
    // The tag has the digest that the mirror fetched, so it follows. Its pushed image stays.
    repository.assert_serves("again", &moved);
    repository.assert_serves("mine", &tagged);
    repository.assert_serves("cached", &moved);
    mirror(&second.config(), &["evict", APP]).ok();
    upstream.remove("app");
    repository.assert_serves(again.root().digest.as_str(), &again);
    repository.assert_serves("mine", &tagged);
    let gone = repository.manifest(&cached.root().digest.to_string());
    gone.expect_status(404);
}

#[test]
fn tags_follow_the_upstream_after_a_copy_without_file_times() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let [cached, moved] = [315, 316].map(image);
    let settings = partner(&upstream, "freshness: 0s");
    let mut first = on(root.path(), &settings);
    for tag in ["pulled", "refreshed"] {
        upstream.push("app", tag, &cached);
        fetch(&first, APP, tag, &cached);
        upstream.push("app", tag, &moved);
    }
    first.stop();
    // As if the records had been copied before the links.
    age(&root.path().join("roadstead/mirror"), 2);
    age(&root.path().join("docker"), 1);

    let copy = on(root.path(), &settings);
    mirror(&copy.config(), &["refresh", "partner/app:refreshed"]).ok();
    for tag in ["pulled", "refreshed"] {
        copy.repository(APP).assert_serves(tag, &moved);
    }
}

#[test]
fn a_cache_without_records_stays_with_its_pins_until_it_is_adopted() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let [cached, pinned] = [320, 321].map(image);
    let settings = partner(&upstream, "");
    let mut first = on(root.path(), &settings);
    for (tag, content) in [("cached", &cached), ("pinned", &pinned)] {
        upstream.push("app", tag, content);
        fetch(&first, APP, tag, content);
    }
    mirror(&first.config(), &["pin", "partner/app:pinned"]).ok();
    first.stop();
    std::fs::remove_dir_all(root.path().join("roadstead/mirror/fetched")).expect("records");
    upstream.remove("app");

    let registry = on(root.path(), &settings);
    let (config, repository) = (registry.config(), registry.repository(APP));
    assert_eq!(unmanaged(&config), [(APP.to_owned(), 2)]);
    mirror(&config, &["evict", APP]).fails();
    repository.assert_serves("cached", &cached);

    let listed = mirror(&config, &["list", "--json"]).ok().json();
    assert_eq!(listed["images"][0]["digest"], pinned.root().digest.as_str());
    assert_eq!(listed["images"][0]["pinned"], true);
    let table = mirror(&config, &["list"]).ok().text();
    assert!(!table.contains("not cached"), "{table}");

    mirror(&config, &["adopt", "--all"]).ok();
    mirror(&config, &["evict", APP]).ok();
    repository.manifest("cached").expect_status(404);
    repository.assert_serves("pinned", &pinned);
}

#[test]
fn a_cncf_cache_is_told_from_the_images_pushed_to_it() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let [pushed, cached, moved] = [330, 331, 332].map(image);
    let mut plain = Registry::reference(root.path());
    plain.repository("team/app").push("pushed", &pushed);
    plain.stop();
    upstream.push("team/app", "cached", &cached);
    let settings = proxy(&upstream.url(), "ttl: 168h");
    let options = Options::default().root(root.path()).yaml(&settings);
    let mut cache = Registry::start(Kind::Reference, options);
    cache
        .repository("team/app")
        .assert_serves("cached", &cached);
    wait_until("the CNCF registry has a schedule", EVICTED_WITHIN, || {
        let schedule = std::fs::read_to_string(root.path().join("scheduler-state.json"));
        schedule.is_ok_and(|it| cached.documents().all(|one| it.contains(one.digest.hex())))
    });
    cache.stop();
    // Only the schedule tells now.
    age(root.path(), 1);

    let registry = on(root.path(), &settings);
    let repository = registry.repository("team/app");
    for tag in ["pushed", "cached"] {
        upstream.push("team/app", tag, &moved);
    }
    repository.assert_serves("pushed", &pushed);
    repository.assert_serves("cached", &moved);
    mirror(&registry.config(), &["evict", "team/app"]).ok();
    upstream.remove("team/app");
    repository.assert_serves("pushed", &pushed);
    let gone = repository.manifest(&cached.root().digest.to_string());
    gone.expect_status(404);
}

/// The CNCF registry lets manifests expire, and leaves their tags.
#[test]
fn a_tag_that_outlived_its_manifest_follows_the_upstream() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let [expired, moved] = [335, 336].map(image);
    let mut plain = on(root.path(), "");
    plain.repository(APP).push("v1", &expired);
    plain.stop();
    let revisions = "docker/registry/v2/repositories/partner/app/_manifests/revisions";
    std::fs::remove_dir_all(root.path().join(revisions)).expect("a manifest");
    let registry = on(root.path(), &partner(&upstream, "freshness: 0s"));
    for content in [&expired, &moved] {
        upstream.push("app", "v1", content);
        registry.repository(APP).assert_serves("v1", content);
    }
}

#[test]
fn a_pushed_name_without_a_namespace_is_no_official_image() {
    let (root, hub) = (scratch(), MockUpstream::start());
    let [pushed, official] = [340, 341].map(image);
    let mut plain = on(root.path(), "");
    plain.repository("docker.io/app").push("v1", &pushed);
    plain.stop();
    hub.push("library/app", "v1", &official);
    let registry = on(root.path(), &mirrors(&[("docker.io", &hub.url(), "")]));
    for (name, content) in [
        ("docker.io/app", &pushed),
        ("docker.io/library/app", &official),
    ] {
        registry.repository(name).assert_serves("v1", content);
    }
}

#[test]
fn a_cluster_on_a_bucket_keeps_pushed_images() {
    let (seaweed, upstream) = (Seaweed::start(), MockUpstream::start());
    let [pushed, cached, moved] = [350, 351, 352].map(image);
    let mut cluster = Cluster::start(0);
    cluster.share(&seaweed, "pushed");
    cluster.add();
    cluster.node(0).repository(APP).push("pushed", &pushed);
    let settings = partner(&upstream, "freshness: 0s");
    let node = format!("http:\n  addr: 127.0.0.1:0\n{settings}");
    cluster.add_with(&node, None);
    cluster.stop(0);
    let repository = cluster.node(1).repository(APP);
    for content in [&cached, &moved] {
        for tag in ["pushed", "cached"] {
            upstream.push("app", tag, content);
        }
        repository.assert_serves("pushed", &pushed);
        repository.assert_serves("cached", content);
    }
    mirror(&cluster.node_with(&node, None), &["evict", APP]).ok();
    upstream.remove("app");
    repository.assert_serves("pushed", &pushed);
    repository.manifest("cached").expect_status(404);
}

#[test]
fn a_copy_in_the_order_of_a_pull_makes_no_pushed_image_a_cached_one() {
    let (root, upstream, pushed) = (scratch(), MockUpstream::start(), image(360));
    let mut plain = on(root.path(), "");
    plain.repository(APP).push("v1", &pushed);
    plain.stop();
    let layout = root.path().join("docker/registry/v2");
    let manifest = [(pushed.root(), "_manifests/revisions")];
    let layers = pushed.blobs().iter().map(|blob| (blob, "_layers"));
    let files = manifest.into_iter().chain(layers).flat_map(|(it, links)| {
        let hex = it.digest.hex();
        let data = format!("blobs/sha256/{}/{hex}/data", hex.split_at(2).0);
        [
            data,
            format!("repositories/{APP}/{links}/sha256/{hex}/link"),
        ]
    });
    for (file, age) in files.zip((1..100).rev()) {
        let touch = Run::new("touch").arg(format!("--date={age} seconds ago"));
        touch.arg(layout.join(file)).ok();
    }
    let registry = on(root.path(), &partner(&upstream, ""));
    let _if_any = mirror(&registry.config(), &["evict", APP]).output();
    registry.repository(APP).assert_serves("v1", &pushed);
}

#[test]
fn below_a_mirror_clients_delete_no_undeletable_tag_and_a_pin_may_have_the_prefix() {
    let (root, upstream) = (scratch(), MockUpstream::start());
    let [pushed, cached, pinned] = [370, 371, 372].map(image);
    let rule = "immutable: [{repositories: ['**'], tags: ['v*'], deletable: false}]\n";
    let mut plain = on(root.path(), rule);
    plain.repository(APP).push("v1", &pushed);
    plain.stop();
    let settings = partner(&upstream, "ttl: 1s\npinned: [partner/base]");
    let registry = on(root.path(), &format!("{rule}{settings}"));
    let repository = registry.repository(APP);
    for reference in ["v1", pushed.root().digest.as_str()] {
        repository.delete_manifest(reference).expect_status(403);
    }
    repository
        .delete_blob(&pushed.config().digest)
        .expect_status(403);
    for (name, content) in [("base", &pinned), ("app", &cached)] {
        upstream.push(name, "v2", content);
        fetch(&registry, &format!("partner/{name}"), "v2", content);
    }
    wait_until("the cached image is gone", EVICTED_WITHIN, || {
        !is_stored(root.path(), &cached)
    });
    assert!(is_stored(root.path(), &pinned), "the pinned image is gone");
    repository.assert_serves("v1", &pushed);
}
