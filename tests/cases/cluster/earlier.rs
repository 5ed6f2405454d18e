//! Storage of each earlier release is opened by the current program; `tests/golden/README.md` describes the files.

mod archive;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{MockUpstream, Options, Registry, Repository, Run, Site, registry, scratch};
use serde_json::Value;
use tempfile::TempDir;

use super::nodes::{Cluster, DEADLINE};
use crate::auth::access_tokens::status;
use crate::metadata::group::Group;
use crate::operations::Receiver;
use crate::replication::sites::{APP, copy_tree};

/// Its `undo` is ten years, so that the archives do not expire.
const RETENTION: &str = "{interval: 0, undo: 87600h, rules: [{repositories: ['ci/**'], tags: ['*'], keep: {newest: 1}}]}";

const HISTORY: &str = "history: {undo: 87600h}\n";

const QUOTAS: &str = "quotas: [{prefix: limited, limit: 1MB}]\n";

/// All unreferenced content is removed regardless of its age; the rest must stay.
const GC: &str = "gc: {grace: 0s, window: 1s}\n";

/// The open uploads of the archives are old enough for the purge, which comes at once after one start in sixty.
const NO_PURGE: &str = "{uploadpurging: {enabled: false}}";

/// The storage of one release, unpacked.
struct Stored {
    release: String,
    home: TempDir,
    note: Value,
}

impl Stored {
    /// Of all earlier releases.
    fn all() -> Vec<Self> {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden");
        let files = std::fs::read_dir(golden).expect("a directory");
        let paths = files.map(|file| file.expect("a file").path());
        let archives = paths.filter(|path| path.extension().is_some_and(|kind| kind == "gz"));
        let all: Vec<Self> = archives.map(|path| Self::unpack(&path)).collect();
        assert!(!all.is_empty(), "no release is kept");
        all
    }

    fn unpack(archive: &Path) -> Self {
        let home = scratch();
        // The crate tar would round the file times, which are a part of what was stored.
        let tar = Run::new("tar").args(["--extract", "--no-same-owner", "--file"]);
        tar.arg(archive).dir(home.path()).ok();
        let note = std::fs::read(home.path().join("note.json")).expect("a note");
        Self {
            release: archive.display().to_string(),
            note: serde_json::from_slice(&note).expect("JSON"),
            home,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }
}

/// The bytes of the only open upload in a storage root.
fn uploaded(root: &Path) -> Vec<u8> {
    let files = std::fs::read_dir(root.join("roadstead/uploads")).expect("uploads");
    let files: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    std::fs::read(&files[0]).expect("bytes")
}

fn digest_at(value: &Value) -> Digest {
    value
        .as_str()
        .expect("text")
        .parse()
        .expect("a digest in the note")
}

fn pull_blob(repository: &Repository, digest: &Digest) {
    let blob = repository.blob(digest).expect_status(200);
    assert_eq!(Digest::of(digest.algorithm(), &blob.body), *digest);
}

/// Pulls an image with its configuration and layers, or an index with its images.
fn pull(repository: &Repository, reference: &str, digest: &Digest) {
    let manifest = repository.manifest(reference).expect_status(200);
    assert_eq!(Digest::of(digest.algorithm(), &manifest.body), *digest);
    let manifest = manifest.json();
    if let Some(platforms) = manifest["manifests"].as_array() {
        for digest in platforms.iter().map(|it| digest_at(&it["digest"])) {
            pull(repository, digest.as_str(), &digest);
        }
        return;
    }
    let layers = manifest["layers"].as_array().expect("layers");
    for blob in layers.iter().chain([&manifest["config"]]) {
        pull_blob(repository, &digest_at(&blob["digest"]));
    }
}

/// Pulls every tag with its content, the referrer, and, if `whole`, the blobs without a manifest.
fn pull_all(repository: &Repository, note: &Value, whole: bool) {
    let tags = note["tags"].as_object().expect("tags");
    let referrer = note["referrer"].as_str().expect("a referrer");
    for (reference, digest) in tags
        .iter()
        .map(|(tag, digest)| (tag.as_str(), digest_at(digest)))
        .chain([(referrer, digest_at(&note["referrer"]))])
    {
        pull(repository, reference, &digest);
    }
    if whole {
        for blob in note["blobs"].as_array().expect("blobs") {
            pull_blob(repository, &digest_at(blob));
        }
    }
    let referrers = repository.referrers(&digest_at(&note["subject"]));
    assert!(
        referrers.iter().any(|one| one["digest"] == referrer),
        "{referrers:?}"
    );
    let tags: BTreeSet<_> = tags.keys().cloned().collect();
    assert_eq!(BTreeSet::from_iter(repository.tags()), tags);
}

/// Continues the open upload at the byte and with the token of the earlier release.
fn finish_upload(repository: &Repository, note: &Value, first: &[u8]) {
    let at = note["upload"].as_str().expect("a path");
    let rest = b"sent to the next release";
    let digest = Digest::of(Algorithm::Sha256, &[first, rest].concat());
    let patched = repository.patch(at, rest).expect_status(202);
    let closed = repository.close_upload(patched.location(), b"", &digest);
    closed.expect_status(201);
    let blob = repository.blob(&digest).expect_status(200);
    assert_eq!(blob.body.len(), first.len() + rest.len());
}

fn collect(config: &Path) {
    let run = registry::command().arg("garbage-collect").arg(config);
    let home = scratch();
    run.dir(home.path()).deadline(DEADLINE).ok();
}

#[test]
fn a_registry_opens_the_storage_of_each_earlier_release() {
    for stored in Stored::all() {
        let (root, note) = (stored.path("alone"), &stored.note["alone"]);
        let first = uploaded(&root);
        let receiver = Receiver::start();
        let reported = receiver
            .endpoint_settings()
            .replace("name: test", "name: late");
        let options = Options::default()
            .root(&root)
            .env("REGISTRY_HTTP_SECRET", "baseline")
            .env("REGISTRY_STORAGE_MAINTENANCE", NO_PURGE)
            .yaml(&reported)
            .yaml(GC);
        let registry = Registry::roadstead(options);
        let repository = registry.repository("team/app");
        // Pending notifications are delivered, the oldest first: the push of a blob, then of the manifest that
        // references it.
        let event = receiver.next();
        assert_eq!(event["action"], "push", "{}: {event}", stored.release);
        assert_eq!(event["target"]["repository"], "team/app");
        let tag = || receiver.next()["target"]["tag"].as_str() == Some("v1");
        while !tag() {}
        pull_all(&repository, note, true);
        collect(&registry.config());
        pull_all(&repository, note, false);
        finish_upload(&repository, note, &first);
    }
}

#[test]
fn a_cluster_opens_the_storage_of_each_earlier_release() {
    for stored in Stored::all() {
        let (root, note) = (stored.path("store"), &stored.note["cluster"]);
        let first = uploaded(&root);
        let mut group = Group::new([1]);
        std::fs::rename(stored.path("meta"), group.dir(1)).expect("the member's disk");
        group.start_all();
        let mut cluster = Cluster::around(group, 0);
        cluster.store_in(format!(
            "  filesystem: {{rootdirectory: {}}}\n  maintenance: {NO_PURGE}\n",
            root.display()
        ));
        // Some of these clusters last ran with a login.
        cluster.command(&["allow-auth", "none"]).ok();
        let keys = format!("http:\n  addr: 127.0.0.1:0\n{GC}");
        for _ in 0..2 {
            cluster.add_with(&keys, None);
        }
        for n in 0..2 {
            pull_all(&cluster.node(n).repository("team/app"), note, true);
        }
        collect(&cluster.node_with(&keys, None));
        pull_all(&cluster.node(0).repository("team/app"), note, false);
        finish_upload(&cluster.node(1).repository("team/app"), note, &first);
        if let Some(token) = note["token"].as_str() {
            (0..2).for_each(|n| cluster.stop(n));
            let keys = format!("{keys}{}", robots_only(stored.home.path()));
            cluster.add_with(&keys, None);
            let url = cluster.node(2).url();
            assert_eq!(status(&url, token, "GET", "/v2/"), 200, "its access token");
        }
    }
}

/// The section `auth` with an empty file of users in this directory.
fn robots_only(directory: &Path) -> String {
    let users = directory.join("no-users");
    std::fs::write(&users, "").expect("a file");
    let users = users.display();
    format!("auth: {{htpasswd: {{realm: a, path: {users}}}}}\n")
}

#[test]
fn tokens_removed_tags_and_mirrors_of_each_earlier_release_are_kept() {
    let mut all = Stored::all();
    all.retain(|stored| stored.note["rich"].is_object());
    assert!(!all.is_empty(), "no release has these features");
    for stored in all {
        let (root, note) = (stored.path("rich"), &stored.note["rich"]);
        let text = |key: &str| note[key].as_str().expect("a text");
        let (mut settings, upstream) = (note["settings"].clone(), MockUpstream::start());
        settings["mirrors"]["up"]["remoteurl"] = upstream.url().into();
        let mirrors = &settings["mirrors"];
        let history = note.get("overwritten").map_or("", |_| HISTORY);
        let settings = format!("retention: {RETENTION}\nmirrors: {mirrors}\n{GC}{history}");
        let options = Options::default().root(&root).yaml(&settings);

        let mut registry = Registry::roadstead(options.clone().yaml(&robots_only(&root)));
        let statuses =
            ["token", "revoked"].map(|key| status(&registry.url(), text(key), "GET", "/v2/"));
        assert_eq!(statuses, [200, 401], "{}", stored.release);
        registry.stop();
        let says = |registry: &Registry, arguments: &[&str]| {
            let command = registry::command().args(arguments).arg(registry.config());
            command.dir(stored.home.path()).ok().text()
        };
        says(&registry, &["garbage-collect", "--delete-untagged"]);
        says(&registry, &["verify", "--content", "--config"]);

        let registry = Registry::roadstead(options);
        let pinned = says(&registry, &["mirror", "list", "--json", "--config"]);
        let pinned: Value = serde_json::from_str(&pinned).expect("JSON");
        assert_eq!(pinned["images"][0]["digest"], note["cached"], "{pinned}");
        assert_eq!(pinned["images"][0]["pinned"], true, "{pinned}");
        says(
            &registry,
            &["retention", "restore", "ci/app:old", "--config"],
        );
        for (name, tag, key) in [
            ("ci/app", "old", "removed"),
            ("up/lib/base", "v1", "cached"),
        ] {
            pull(&registry.repository(name), tag, &digest_at(&note[key]));
        }
        if let Some(overwritten) = note.get("overwritten") {
            says(&registry, &["restore", "team/app:moved", "--config"]);
            pull(&registry.repository(APP), "moved", &digest_at(overwritten));
        }
        if let Some(untagged) = note.get("untagged").map(digest_at) {
            pull(&registry.repository(APP), untagged.as_str(), &untagged);
        }
    }
}

/// Uploads a blob of which only one fits into [`QUOTAS`], and returns the status.
fn upload_most_of_the_quota(registry: &Registry, byte: u8) -> u16 {
    let bytes = vec![byte; 600_000];
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let repository = registry.repository("limited/app");
    repository.push_blob(&bytes, &digest).status
}

/// Only the quota's own records tell an uploaded layer from that of a deleted image.
#[test]
fn uploaded_layers_of_each_earlier_release_still_count_for_its_quotas() {
    let mut all = Stored::all();
    all.retain(|stored| stored.note["rich"]["quota"] == true);
    assert!(!all.is_empty(), "no release has records of quotas");
    for stored in all {
        let options = Options::default().root(stored.path("rich")).yaml(QUOTAS);
        let registry = Registry::roadstead(options);
        let status = upload_most_of_the_quota(&registry, 2);
        assert_eq!(status, 403, "{}", stored.release);
    }
}

#[test]
fn sites_of_each_earlier_release_keep_their_deletions_and_the_losers_of_conflicts() {
    let mut all = Stored::all();
    all.retain(|stored| stored.note["sites"].is_object());
    assert!(!all.is_empty(), "no release has replication");
    for stored in all {
        let digest = |key: &str| digest_at(&stored.note["sites"][key]);
        let options = Options::default().yaml(&format!("retention: {RETENTION}"));
        let (mut eu, mut us) = Site::pair_with(&options, FOLLOWING);
        eu.stop();
        us.stop();
        for site in [&mut eu, &mut us] {
            copy_tree(&stored.path(site.name()), site.root());
            site.restart();
            pull(&site.repository(APP), "prod", &digest("winner"));
        }
        us.wait_for_no_tag(APP, "deleted");
        eu.command(&["replication", "restore", "team/app:prod"])
            .ok();
        us.wait_for("the loser has its tag again", || {
            us.stored_tag(APP, "prod") == Some(digest("loser"))
        });
        pull(&us.repository(APP), "prod", &digest("loser"));
    }
}
