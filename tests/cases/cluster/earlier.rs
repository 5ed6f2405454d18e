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

const READ_ONLY: &str = "{readonly: {enabled: true}, uploadpurging: {enabled: false}}";

/// Where releases up to 1.1.0 have recorded the undo.
const UNDO_LISTS: &str = "roadstead/retention/removed";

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
        assert!(all.len() >= 5, "the archive of a stored format is missing");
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

/// The part of an archive with access tokens, undo and a mirror. Only the first format had none of these.
struct RichStorage {
    stored: Stored,
    upstream: MockUpstream,
}

impl RichStorage {
    fn all() -> Vec<Self> {
        let mut all = Stored::all();
        all.retain(|stored| stored.note["rich"].is_object());
        assert!(!all.is_empty(), "no release has these features");

        let with_upstream = |stored| Self {
            stored,
            upstream: MockUpstream::start(),
        };
        all.into_iter().map(with_upstream).collect()
    }

    fn note(&self) -> &Value {
        &self.stored.note["rich"]
    }

    fn root(&self) -> PathBuf {
        self.stored.path("rich")
    }

    fn options(&self) -> Options {
        let mut mirrors = self.note()["settings"]["mirrors"].clone();
        mirrors["up"]["remoteurl"] = self.upstream.url().into();
        let history = self.note().get("overwritten").map_or("", |_| HISTORY);

        let settings = format!("retention: {RETENTION}\nmirrors: {mirrors}\n{GC}{history}");
        Options::default().root(self.root()).yaml(&settings)
    }

    /// The output of a command that must succeed. The configuration's path follows the last word.
    fn run(&self, registry: &Registry, words: &str) -> String {
        let command = registry::command().args(words.split(' '));
        let command = command.arg(registry.config()).deadline(DEADLINE);
        command.dir(self.stored.home.path()).ok().text()
    }

    fn undo_lists(&self) -> usize {
        std::fs::read_dir(self.root().join(UNDO_LISTS)).map_or(0, Iterator::count)
    }

    /// Starts a registry with a login, and returns it stopped.
    fn assert_tokens(&self, options: Options) -> Registry {
        let mut registry = Registry::roadstead(options.yaml(&robots_only(self.stored.home.path())));
        let statuses = ["token", "revoked"].map(|key| {
            let token = self.note()[key].as_str().expect("a text");
            status(&registry.url(), token, "GET", "/v2/")
        });
        assert_eq!(statuses, [200, 401], "{}", self.stored.release);
        registry.stop();
        registry
    }

    /// Checks the pin, restores each image that has an undo, and pulls all of them.
    fn assert_whole(&self, registry: &Registry) {
        let note = self.note();
        let pinned = self.run(registry, "mirror list --json --config");
        let pinned: Value = serde_json::from_str(&pinned).expect("JSON");
        assert_eq!(pinned["images"][0]["digest"], note["cached"], "{pinned}");
        assert_eq!(pinned["images"][0]["pinned"], true, "{pinned}");

        self.run(registry, "retention restore ci/app:old --config");
        for (name, tag, key) in [
            ("ci/app", "old", "removed"),
            ("up/lib/base", "v1", "cached"),
        ] {
            pull(&registry.repository(name), tag, &digest_at(&note[key]));
        }
        if let Some(overwritten) = note.get("overwritten") {
            self.run(registry, "restore team/app:moved --config");
            pull(&registry.repository(APP), "moved", &digest_at(overwritten));
        }
        if let Some(untagged) = note.get("untagged").map(digest_at) {
            pull(&registry.repository(APP), untagged.as_str(), &untagged);
        }
    }
}

#[test]
fn tokens_removed_tags_and_mirrors_of_each_earlier_release_are_kept() {
    for rich in RichStorage::all() {
        let stopped = rich.assert_tokens(rich.options());
        assert_eq!(rich.undo_lists(), 0, "{}", rich.stored.release);
        rich.run(&stopped, "garbage-collect --delete-untagged");
        rich.run(&stopped, "verify --content --config");

        rich.assert_whole(&Registry::roadstead(rich.options()));
    }
}

#[test]
fn records_of_each_earlier_release_count_when_a_backup_brings_them_back_to_a_running_registry() {
    for rich in RichStorage::all() {
        let backup = scratch();
        let records = rich.root().join("roadstead");
        let copy = |from: &Path, to: &Path| {
            Run::new("cp").arg("-a").arg(from).arg(to).ok();
        };

        // The registry starts without any record of the undo, and has read that there is none.
        let mut folders = vec!["retention", "journal"];
        folders.retain(|folder| records.join(folder).is_dir());
        for folder in &folders {
            copy(&records.join(folder), backup.path());
            std::fs::remove_dir_all(records.join(folder)).expect("the records");
        }
        let mut registry = Registry::roadstead(rich.options());
        let restorable = rich.run(&registry, "retention restore --config");
        assert!(!restorable.contains("ci/app"), "{restorable}");

        for folder in &folders {
            copy(&backup.path().join(folder), &records);
        }
        rich.run(&registry, "garbage-collect --delete-untagged");
        assert_eq!(rich.undo_lists(), 0, "{}", rich.stored.release);

        rich.assert_whole(&registry);
        registry.stop();
        rich.assert_tokens(rich.options());
    }
}

#[test]
fn a_read_only_storage_of_each_earlier_release_keeps_its_undo_tokens_and_pins() {
    for rich in RichStorage::all() {
        let lists = rich.undo_lists();
        let read_only = rich
            .options()
            .env("REGISTRY_STORAGE_MAINTENANCE", READ_ONLY);
        let stopped = rich.assert_tokens(read_only);

        // These commands only read, although their configuration would let them write.
        let removed = digest_at(&rich.note()["removed"]);
        let planned = rich.run(&stopped, "garbage-collect --delete-untagged --dry-run");
        let eligible = format!("eligible for deletion: {removed}");
        assert!(!planned.contains(&eligible), "{planned}");
        let restorable = rich.run(&stopped, "retention restore --config");
        assert!(restorable.contains("ci/app:old"), "{restorable}");
        if let Some(overwritten) = rich.note().get("overwritten") {
            let planned = rich.run(&stopped, "restore team/app:moved --dry-run --json --config");
            let planned: Value = serde_json::from_str(&planned).expect("JSON");
            assert_eq!(planned["restored"][0]["digest"], *overwritten, "{planned}");
        }
        assert_eq!(rich.undo_lists(), lists, "{}", rich.stored.release);

        // With a read-only configuration, the collection of a stopped registry still writes, as in the CNCF registry.
        let collection = registry::command().args(["garbage-collect", "--delete-untagged"]);
        let collection = collection.env("REGISTRY_STORAGE_MAINTENANCE", READ_ONLY);
        collection.arg(stopped.config()).deadline(DEADLINE).ok();
        assert_eq!(rich.undo_lists(), 0, "{}", rich.stored.release);

        rich.assert_whole(&Registry::roadstead(rich.options()));
    }
}

#[test]
fn a_read_only_registry_serves_the_images_of_each_earlier_release() {
    for stored in Stored::all() {
        let options = Options::default()
            .root(stored.path("alone"))
            .env("REGISTRY_STORAGE_MAINTENANCE", READ_ONLY);
        let registry = Registry::roadstead(options);
        pull_all(&registry.repository(APP), &stored.note["alone"], true);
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
