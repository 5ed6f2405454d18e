//! Access tokens and their revocations last in the storage.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::tools::curl;
use roadstead_tests::{Options, Registry, Run, Seaweed, scratch, wait_until};
use tempfile::TempDir;

use super::access_tokens::{status, token};
use crate::cluster::nodes::{Cluster, DEADLINE};

/// An empty file of users, and a place for a storage root and its copies.
struct Site(TempDir);

/// The secrets of a valid token and of a revoked one.
struct Secrets([String; 2]);

impl Site {
    fn new() -> Self {
        let site = Self(scratch());
        std::fs::write(site.path("htpasswd"), "").expect("a file");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn auth(&self) -> String {
        format!(
            "auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access: {{rules: [{{repositories: ['public/**'], anonymous: true, actions: [pull]}}]}}\n",
            self.path("htpasswd").display()
        )
    }

    fn options(&self) -> Options {
        Options::default()
            .root(self.path("root"))
            .yaml(&self.auth())
    }

    fn read_only(&self) -> Registry {
        let root = self.path("root");
        let storage = format!(
            "  filesystem: {{rootdirectory: '{}'}}\n{READ_ONLY}",
            root.display()
        );
        Registry::roadstead(self.options().storage(storage))
    }

    /// Replaces a file or directory by a copy with the same times.
    fn copy(&self, from: &str, to: &str) {
        Run::new("rm").arg("-rf").arg(self.path(to)).ok();
        Run::new("cp")
            .arg("-a")
            .arg(self.path(from))
            .arg(self.path(to))
            .ok();
    }
}

const READ_ONLY: &str = "  maintenance: {readonly: {enabled: true}}\n";
const TAGS: &str = "/v2/a/tags/list";

fn create(config: &Path, name: &str) -> String {
    let scope = [
        "--repositories",
        "**",
        "--actions",
        "pull",
        "--expires",
        "never",
    ];
    let created = token(config, &[&["create", name], &scope[..]].concat()).ok();
    assert!(!created.stderr.contains("warning"), "{}", created.stderr);
    created.text()
}

impl Secrets {
    fn create(config: &Path) -> Self {
        Self(["kept", "leaked"].map(|name| create(config, name)))
    }

    fn create_and_revoke(config: &Path) -> Self {
        let secrets = Self::create(config);
        token(config, &["revoke", "leaked"]).ok();
        secrets
    }

    #[track_caller]
    fn assert_at(&self, url: &str, when: &str) {
        let statuses = self
            .0
            .each_ref()
            .map(|secret| status(url, secret, "GET", TAGS));
        assert_eq!(
            statuses,
            [404, 401],
            "the valid and the revoked token {when}"
        );
    }
}

/// The status of a request with a bearer token for this secret.
fn by_bearer(url: &str, secret: &str) -> u16 {
    let issued = curl(&["-u", &format!("x:{secret}"), &format!("{url}/auth/token")]).answer;
    let issued = issued.expect_status(200).json();
    let header = format!(
        "Authorization: Bearer {}",
        issued["token"].as_str().expect("a token")
    );
    curl(&["-H", &header, &format!("{url}{TAGS}")])
        .answer
        .status
}

#[test]
fn tokens_survive_the_loss_of_the_metadata_service_and_the_way_to_a_single_registry() {
    let (site, mut cluster) = (Site::new(), Cluster::start(0));
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{}", site.auth());
    let root = site.path("root");
    cluster.add_with(&keys, Some(&root));
    // The file of a member names no storage.
    let member = cluster.group().configure(1, crate::metadata::group::SECRET);
    let secrets = Secrets::create_and_revoke(&member);
    cluster.kill(0);
    drop(cluster);

    // Without its claim, the next start need not wait for the old cluster.
    let forget_cluster = || {
        for name in ["cluster", "server"] {
            std::fs::remove_file(root.join("roadstead").join(name)).expect("a file");
        }
    };
    forget_cluster();
    let mut cluster = Cluster::start(0);
    cluster.add_with(&keys, Some(&root));
    let url = cluster.node(0).url();
    secrets.assert_at(&url, "with a new metadata service");
    assert_eq!(by_bearer(&url, &secrets.0[0]), 404);
    let member = cluster.group().configure(1, crate::metadata::group::SECRET);
    wait_until("the new service has the token", DEADLINE, || {
        token(&member, &["list"]).ok().text().contains("kept")
    });
    assert!(
        !cluster.node(0).has_logged("restored copy"),
        "{}",
        cluster.node(0).log()
    );
    cluster.kill(0);

    forget_cluster();
    let single = Registry::roadstead(site.options());
    secrets.assert_at(&single.url(), "at a single registry");
    token(&single.config(), &["revoke", "kept"]).ok();
    wait_until("the token is refused", DEADLINE, || {
        status(&single.url(), &secrets.0[0], "GET", TAGS) == 401
    });
}

#[test]
fn tokens_in_a_bucket_survive_the_local_disk_and_work_without_the_right_to_write() {
    let (site, seaweed) = (Site::new(), Seaweed::start());
    let storage = seaweed.storage("tokens");
    let start = |storage: &str| Registry::roadstead(site.options().storage(storage));
    let mut first = start(&storage);
    let config = site.path("first.yml");
    let local = first.config().with_file_name("data/roadstead");
    let text = std::fs::read_to_string(first.config()).expect("a configuration");
    std::fs::write(
        &config,
        format!("{text}metadata: {{dir: '{}'}}\n", local.display()),
    )
    .expect("a file");
    let secrets = Secrets::create_and_revoke(&config);
    first.stop();

    let reader = storage
        .replace("admins-key", "readers-key")
        .replace("a-secret-of", "another-secret-of");
    secrets.assert_at(
        &start(&format!("{reader}{READ_ONLY}")).url(),
        "for a reader of the bucket",
    );
    let second = start(&storage);
    secrets.assert_at(&second.url(), "with another disk");
    assert!(!second.log().contains("restored copy"), "{}", second.log());
}

#[test]
fn a_registry_that_starts_read_only_takes_tokens_from_the_log_and_from_the_storage() {
    let site = Site::new();
    let mut registry = Registry::roadstead(site.options());
    let secrets = Secrets::create_and_revoke(&registry.config());
    registry.stop();
    let (tokens, log) = (
        site.path("root/roadstead/tokens"),
        site.path("root/roadstead/sessions.redb"),
    );

    // As an earlier release leaves it.
    std::fs::rename(&tokens, site.path("aside")).expect("the files of the tokens");
    let before = std::fs::read(&log).expect("the log");
    secrets.assert_at(&site.read_only().url(), "from the log alone");
    assert!(
        !tokens.is_dir() && before == std::fs::read(&log).expect("the log"),
        "a read-only registry wrote"
    );

    std::fs::rename(site.path("aside"), &tokens).expect("the files of the tokens");
    std::fs::remove_file(&log).expect("the log");
    let reading = site.read_only();
    secrets.assert_at(&reading.url(), "from the storage alone");
    token(&reading.config(), &["revoke", "kept"]).ok();
    wait_until("the token is refused", DEADLINE, || {
        status(&reading.url(), &secrets.0[0], "GET", TAGS) == 401
    });
}

#[test]
fn a_revocation_wins_over_an_older_log_and_over_older_files() {
    let site = Site::new();
    let mut registry = Registry::roadstead(site.options());
    let (log, tokens) = ("root/roadstead/sessions.redb", "root/roadstead/tokens");
    let secrets = Secrets::create(&registry.config());
    registry.stop();
    site.copy(log, "older-log");
    std::fs::create_dir_all(site.path(tokens)).expect("a directory");
    site.copy(tokens, "older-files");
    token(&registry.config(), &["revoke", "leaked"]).ok();

    // Each start repairs the older side, on which the next one depends.
    for (older, location) in [
        ("older-log", log),
        ("older-files", tokens),
        ("older-log", log),
    ] {
        site.copy(older, location);
        registry.restart();
        secrets.assert_at(&registry.url(), &format!("with the {older}"));
        registry.stop();
    }
}

#[test]
fn a_restored_storage_names_the_tokens_to_review() {
    let site = Site::new();
    let mut registry = Registry::roadstead(site.options());
    let config = registry.config();
    Secrets::create(&config);
    registry.stop();
    site.copy("root", "backup");
    registry.restart();
    assert!(
        !registry.log().contains("restored copy"),
        "{}",
        registry.log()
    );
    token(&config, &["revoke", "leaked"]).ok();
    registry.stop();

    site.copy("backup", "root");
    for _start in 0..2 {
        registry.restart();
        let log = registry.log();
        let warns = |line: &str| line.contains("restored copy") && line.contains("leaked");
        assert!(log.lines().any(warns), "no warning names the token: {log}");
    }
    create(&config, "later");
    let warning = token(&config, &["list"]).ok().stderr;
    assert!(
        warning.contains("leaked") && !warning.contains("later"),
        "{warning}"
    );
    let status_warns = || {
        let status = roadstead_tests::registry::command().args(["status", "--config"]);
        status
            .arg(&config)
            .output()
            .text()
            .contains("restored copy")
    };
    assert!(status_warns());
    token(&config, &["reviewed"]).ok();
    assert!(!status_warns());
    assert_eq!(token(&config, &["list"]).ok().stderr, "");
    registry.restart();
    assert!(
        !registry.log().contains("restored copy"),
        "{}",
        registry.log()
    );
}

#[test]
fn the_files_have_no_secret_and_damaged_ones_take_no_revocation_back() {
    let site = Site::new();
    let mut registry = Registry::roadstead(site.options());
    let secrets = Secrets::create_and_revoke(&registry.config());
    registry.stop();
    let files =
        std::fs::read_dir(site.path("root/roadstead/tokens")).expect("the files of the tokens");
    let files = files.map(|file| file.expect("a file").path());
    for file in files.filter(|file| file.is_file()) {
        let content = std::fs::read_to_string(&file).expect("text");
        for secret in &secrets.0 {
            let hash = Digest::of(Algorithm::Sha256, secret.as_bytes());
            let pairs = hash.hex().as_bytes().chunks(2).map(String::from_utf8_lossy);
            let bytes: Vec<u8> = pairs
                .map(|pair| u8::from_str_radix(&pair, 16).expect("hex"))
                .collect();
            for form in [secret.as_str(), hash.hex(), &URL_SAFE_NO_PAD.encode(bytes)] {
                assert!(!content.contains(form), "{content}");
            }
        }
        std::fs::write(&file, "{").expect("a file");
    }
    // The log repairs the tokens.
    registry.restart();
    registry.stop();
    std::fs::remove_file(site.path("root/roadstead/sessions.redb")).expect("the log");
    registry.restart();
    secrets.assert_at(&registry.url(), "after damage to their files");
}
