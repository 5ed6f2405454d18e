//! One function writes tags: each difference in the stored tags has its log line and its webhook, with the former digest.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use roadstead_oci::Digest;
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Options, Registry, Run, Site, scratch};
use serde_json::json;

use crate::operations::Receiver;
use crate::replication::sites::{APP, image, referrer};
use crate::web::delete_repository;

/// A registry with an endpoint for webhooks.
struct Watched(Site, Receiver);

impl Watched {
    fn start(settings: &str, peers: &[String]) -> Self {
        let (mut site, receiver) = (Site::new("eu"), Receiver::start());
        let options = Options::default().env("REGISTRY_LOG_LEVEL", "debug");
        let settings = format!("{}{settings}", receiver.endpoint_settings());
        site.start(options.yaml(&settings), peers);
        Self(site, receiver)
    }

    /// Compares the storage before and after `act`. Each changed tag needs a log line with `marker`, and the next event
    /// of a tag if `has_webhook`.
    fn expect<T>(&self, marker: &str, has_webhook: bool, act: impl FnOnce() -> T) {
        let Self(site, receiver) = self;
        let (before, logged) = (site.stored_tags(), site.log().lines().count());
        act();
        site.wait_for("a tag has changed", || site.stored_tags() != before);
        let after = site.stored_tags();
        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        for name in names {
            let [old, new] = [&before, &after].map(|it| it.get(name).map(Digest::as_str));
            if old == new {
                continue;
            }
            let (_, tag) = name.split_once(':').expect("a tag");
            let fields = [
                format!(" tag={tag} "),
                format!(" reference={tag} "),
                format!(" image={name} "),
            ];
            let line = || {
                let log = site.log().replace('"', "");
                let mut lines = log.lines().skip(logged).map(str::to_owned);
                lines
                    .find(|it| it.contains(marker) && fields.iter().any(|field| it.contains(field)))
            };
            site.wait_for(&format!("{name} has {marker}"), || line().is_some());
            let line = line().expect("a line");
            let previous = line
                .split(' ')
                .find_map(|it| it.strip_prefix("previous_digest="));
            assert_eq!(previous, old, "{line}");
            if has_webhook {
                let mut events = std::iter::repeat_with(|| receiver.next());
                let event =
                    events.find(|it| it["action"] != "pull" && it["target"]["tag"].is_string());
                let target = event.expect("an event")["target"].take();
                let told = json!([target["tag"], target["previousDigest"], target["digest"]]);
                assert_eq!(told, json!([tag, old, new]));
            }
        }
    }

    fn push(&self, tag: &str, seed: u64) {
        let app = self.0.repository(APP);
        self.expect("audit=push", true, || app.push(tag, &image(seed)));
    }

    fn command(&self, marker: &str, has_webhook: bool, arguments: &[&str]) {
        self.expect(marker, has_webhook, || self.0.command(arguments).ok());
    }
}

#[test]
fn overwrites_and_deletions_of_clients_name_the_former_digest() {
    let watched = Watched::start("", &[]);
    let app = watched.0.repository(APP);
    for (tag, seed) in [
        ("one", 1),
        ("one", 2),
        ("two", 3),
        ("three", 3),
        ("four", 4),
    ] {
        watched.push(tag, seed);
    }
    for reference in ["one", image(3).root().digest.as_str()] {
        watched.expect("audit=delete", true, || app.delete_manifest(reference));
    }
    app.push_manifest("four", image(4).root())
        .expect_status(201);
    let repeated = watched.1.next()["target"].take();
    assert!(
        repeated["tag"] == "four" && repeated.get("previousDigest").is_none(),
        "{repeated}"
    );
    let client = watched.0.client();
    watched.expect("audit=delete", true, || delete_repository(client, APP));
}

#[test]
fn commands_name_the_former_digest() {
    let rules = "retention: {interval: 0, rules: [{repositories: [team/**], tags: [kept], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}\n";
    let (watched, directory) = (Watched::start(rules, &[]), scratch());
    watched.push("kept", 1);
    watched.push("spare", 2);
    watched.command("audit=retention", true, &["retention", "run"]);
    watched.command("audit=restore", true, &["retention", "restore", APP]);

    let link = "docker/registry/v2/repositories/team/app/_manifests/tags/spare/current/link";
    fs::write(watched.0.root().join(link), image(9).root().digest.as_str()).unwrap();
    watched.command("audit=repair", false, &["verify", "--repair"]);

    let layout = directory.path().join("layout").display().to_string();
    watched.0.command(&["export", &layout]).ok();
    watched.push("kept", 3);
    watched.command("audit=push", true, &["import", &layout, "--overwrite"]);
    for seed in [4, 5] {
        let (app, sbom) = (watched.0.repository(APP), referrer(seed, &image(1)));
        app.push(sbom.root().digest.as_str(), &sbom);
        watched.command("manifest imported", true, &["tag-referrers"]);
    }
}

#[test]
fn changes_of_a_peer_name_the_former_digest() {
    let mut peer = Site::new("us");
    peer.start(Options::default(), &[]);
    let (watched, app) = (
        Watched::start("", &[peer.as_peer(FOLLOWING)]),
        peer.repository(APP),
    );
    for seed in [1, 2] {
        watched.expect("audit=replication", true, || app.push("prod", &image(seed)));
    }
    watched.expect("audit=replication", true, || app.delete_manifest("prod"));
    assert_eq!(watched.0.log().matches("audit=replication").count(), 3);
}

#[test]
fn a_mirror_changes_its_tags_through_the_writer_and_without_webhooks() {
    let upstream = Registry::roadstead(Options::default());
    let settings = format!(
        "mirrors: {{partner: {{remoteurl: '{}', freshness: 0}}}}\n",
        upstream.url()
    );
    let watched = Watched::start(&settings, &[]);
    for (seed, marker) in [(1, "cause=Mirror"), (2, "audit=mirror")] {
        upstream.repository("app").push("prod", &image(seed));
        let cache = watched.0.repository("partner/app");
        watched.expect(marker, false, || {
            cache.assert_serves("prod", &image(seed));
        });
    }
    watched.command("audit=mirror", false, &["mirror", "evict", "partner/app"]);
    // Its event is the first one of a tag.
    watched.push("own", 3);
}

/// The functions of a file, each from its name on. Without comments and inline tests.
fn functions(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).expect("a source file");
    let lines = text.lines().take_while(|it| *it != "mod tests {");
    let code: String = lines.filter(|it| !it.trim().starts_with("//")).collect();
    code.split("fn ").skip(1).map(str::to_owned).collect()
}

/// For code that the cases above do not reach. The paths of tags are found by their type in the layout, and the writer by
/// being the only file: no name of a file or a function exempts any code.
#[test]
fn only_one_file_writes_to_the_paths_of_tags() {
    let nodes = Path::new(env!("CARGO_MANIFEST_DIR")).join("../nodes");
    let layout = functions(&nodes.join("storage/driver/src/layout.rs"));
    let of_tags = layout.iter().filter(|it| it.contains("&Tag"));
    let paths = of_tags.filter_map(|it| Some(format!("layout::{}(", it.split_once('(')?.0)));
    let paths: Vec<String> = paths
        .chain(["CURRENT_LINK", "current/link"].map(String::from))
        .collect();
    let writes = [
        ".put",
        ".ensure(",
        "Put {",
        "link_to(",
        ".remove_if",
        ".remove_each",
        ".remove_fenced",
        "store.remove(",
        ".prune(",
    ];
    let sources = Run::new("grep").dir(&nodes).args([
        "-rl",
        "roadstead_storage_driver",
        ".",
        "--include=*.rs",
        "--exclude=tests.rs",
        "--exclude-dir=tests",
        "--exclude-dir=examples",
        "--exclude-dir=storage",
    ]);
    let sources = sources.ok().text();
    let writes_tag = |code: &String| {
        paths.iter().any(|it| code.contains(it)) && writes.iter().any(|it| code.contains(it))
    };
    let writers = sources
        .lines()
        .filter(|it| functions(&nodes.join(it)).iter().any(writes_tag));
    let writers: Vec<&str> = writers.collect();
    assert_eq!(writers.len(), 1, "use `Tags::apply`: {writers:?}");
}
