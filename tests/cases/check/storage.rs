//! The checks of directories and buckets.

use std::fs::{Permissions, create_dir_all, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use roadstead_mock_http::{BucketDialect, BucketOptions, MockBucket};
use roadstead_tests::registry::program;
use roadstead_tests::seaweed::{ADMIN, READER};
use roadstead_tests::{
    Azurite, FaultProxy, Google, Image, ObjectStore, Options, ProxyFault, Registry, Run, Seaweed,
    scratch, seaweed, wait_until,
};

use super::{Checked, SOON};

const OF_BUCKETS: [&str; 11] = [
    "list",
    "write",
    "read",
    "signed write",
    "multipart upload",
    "copy",
    "join",
    "conditional write",
    "signed URL",
    "delete",
    "garbage collection",
];

const READ_ONLY: &str = "  maintenance: {readonly: {enabled: true}}\n";

fn with_redirects(storage: &str) -> String {
    format!(
        "storage:\n{}",
        storage.replace("disable: true", "disable: false")
    )
}

fn in_directory(root: &Path) -> String {
    format!(
        "storage:\n  filesystem: {{rootdirectory: '{}'}}\n",
        root.display()
    )
}

fn tree(root: &Path) -> String {
    Run::new("find").arg(root).ok().text()
}

#[test]
fn a_directory_is_left_as_it_was_before_the_first_start_and_beside_a_registry() {
    let home = scratch();
    let root = home.path().join("root");
    let yaml = in_directory(&root);
    Checked::yaml(&yaml)
        .passes()
        .has("storage: list", "warning", "not exist yet");
    Checked::yaml(&format!("{yaml}{READ_ONLY}")).fails(&["storage: list"]);
    assert!(!root.is_dir());
    create_dir_all(&root).expect("a directory");
    let checked = Checked::yaml(&yaml);
    for name in [
        "list",
        "permissions",
        "write",
        "conditional write",
        "upload",
        "delete",
    ] {
        checked.passes().has(&format!("storage: {name}"), "ok", "");
    }
    assert_eq!(tree(&root).lines().count(), 1);

    let registry = Registry::roadstead(Options::default().root(&root));
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    repository.push("v1", &image);
    let images = tree(&root.join("docker"));
    Checked::file(&registry.config())
        .passes()
        .has("storage: upload", "ok", "");
    assert_eq!(tree(&root.join("docker")), images);
    assert!(!tree(&root).contains("check-"));
    repository.push("v2", &image);
}

/// Runs the program as root without the right to override permissions.
pub(crate) const UNPRIVILEGED: [&str; 2] =
    ["--inh-caps=-dac_override", "--bounding-set=-dac_override"];

pub(super) fn protect(directory: &Path) {
    create_dir_all(directory).expect("a directory");
    set_permissions(directory, Permissions::from_mode(0o555)).expect("a mode");
}

#[test]
fn directories_without_write_permission_are_named() {
    let home = scratch();
    let (root, file) = (home.path().join("root"), home.path().join("config.yml"));
    let check = |yaml: &str| {
        std::fs::write(&file, format!("version: 0.1\n{yaml}")).expect("a configuration");
        let run = Run::new("setpriv").args(UNPRIVILEGED).arg(program());
        Checked::by(
            run.args(["check", "--connect", "--timeout", "1m"])
                .arg(&file),
        )
    };
    protect(&root.join("docker/registry/v2/repositories"));
    let checked = check(&in_directory(&root));
    checked.fails(&["storage: permissions"]).has(
        "storage: permissions",
        "failed",
        "v2/repositories",
    );
    protect(&root);
    check(&in_directory(&root.join("below"))).fails(&["storage: list"]);
    check(&format!("{}{READ_ONLY}", in_directory(&root))).passes();

    let seaweed = Seaweed::start();
    let cached = |dir: &Path| {
        let cache = format!(
            "  cache: {{disk: {{dir: '{}', maxsize: 100MB}}}}\n",
            dir.display()
        );
        check(&format!("storage:\n{}{cache}", seaweed.storage("cached")))
    };
    cached(&root.join("cache")).fails(&["disk cache"]);
    cached(&file).fails(&["disk cache"]);
    cached(&home.path().join("cache"))
        .passes()
        .has("disk cache", "ok", "can create");
}

fn allows_everything(store: &dyn ObjectStore) {
    let variables = store.variables();
    let checked = Checked::with(&with_redirects(&store.storage("all")), |run| {
        variables
            .iter()
            .fold(run, |run, (name, value)| run.env(name, value))
    });
    for name in OF_BUCKETS {
        checked.passes().has(&format!("storage: {name}"), "ok", "");
    }
    assert_eq!(store.names("all"), [""; 0]);
}

#[test]
fn each_operation_is_tried_on_azure_and_google() {
    allows_everything(&Azurite::start());
    allows_everything(&Google::start());
}

#[test]
fn a_bucket_that_cannot_be_collected_fails_its_check() {
    for (dialect, status, words) in [
        (BucketDialect::Backblaze, "ok", ""),
        (BucketDialect::WithoutExpiry, "failed", "have expired"),
    ] {
        let bucket = MockBucket::start(BucketOptions {
            dialect,
            ..BucketOptions::default()
        });
        let storage = seaweed::storage(&bucket.server.addr().to_string(), "root");
        Checked::yaml(&format!("storage:\n{storage}")).has(
            "storage: garbage collection",
            status,
            words,
        );
    }
}

#[test]
fn each_operation_that_a_bucket_refuses_is_named_with_its_permission() {
    let seaweed = Seaweed::start();
    allows_everything(&seaweed);
    let proxy = FaultProxy::to(seaweed.addr());
    let yaml = with_redirects(&seaweed::storage(&proxy.addr().to_string(), "denied"));
    let without = |method, text| {
        proxy.set(ProxyFault::Denied(method, text));
        let checked = Checked::yaml(&yaml);
        checked.hides(ADMIN.1).hides("X-Amz-Signature");
        checked
    };
    for (method, text, name, permission) in [
        ("GET", "list-type", "list", "s3:ListBucket"),
        ("PUT", "", "write", "s3:PutObject"),
        ("PUT", ".signed-write", "signed write", "presigned"),
        (
            "POST",
            "?uploads",
            "multipart upload",
            "CreateMultipartUpload",
        ),
        ("PUT", "partNumber", "multipart upload", "UploadPart"),
        ("COPY", ".copy", "copy", "s3:GetObject and s3:PutObject"),
        ("COPY", "partNumber", "part copy", "UploadPartCopy"),
    ] {
        let name = format!("storage: {name}");
        without(method, text)
            .fails(&[&name])
            .has(&name, "failed", permission);
    }
    without("", "X-Amz-Signature")
        .passes()
        .has("storage: signed URL", "warning", "itself");
    without("DELETE", "uploadId").passes().has(
        "storage: abort upload",
        "warning",
        "s3:AbortMultipartUpload",
    );
    assert_eq!((seaweed.keys("denied").len(), seaweed.multiparts()), (0, 0));
    without("DELETE", "").fails(&["storage: delete"]).has(
        "storage: delete",
        "failed",
        "denied/roadstead/checks/",
    );
    assert!(
        seaweed
            .keys("denied")
            .iter()
            .all(|key| key.starts_with("denied/roadstead/checks/"))
    );
    Checked::yaml(&yaml.replace(ADMIN.1, "a-wrong-secret"))
        .has("storage: list", "failed", "storage.s3.secretkey")
        .hides("a-wrong-secret");
    beside_a_registry(&seaweed, &proxy);
}

fn beside_a_registry(seaweed: &Seaweed, proxy: &FaultProxy) {
    proxy.set(ProxyFault::None);
    let registry = Registry::roadstead(Options::default().storage(seaweed.storage("served")));
    let (repository, image) = (registry.repository("app"), Image::new(2).build());
    repository.push("v1", &image);
    let yaml = with_redirects(&seaweed::storage(&proxy.addr().to_string(), "served"));
    let writes = || {
        let mut seen = proxy.seen();
        seen.retain(|it| !it.starts_with("GET") && !it.starts_with("HEAD"));
        seen
    };
    writes();
    Checked::yaml(&yaml).passes();
    let written = writes();
    assert!(
        !written.is_empty()
            && written
                .iter()
                .all(|it| it.contains("/served/roadstead/checks/")),
        "{written:?}"
    );
    wait_until(
        "neither the start nor the check has left an object",
        SOON,
        || seaweed.keys("served/roadstead/checks").is_empty(),
    );
    let reader = yaml.replace(ADMIN.0, READER.0).replace(ADMIN.1, READER.1);
    Checked::yaml(&format!("{reader}{READ_ONLY}"))
        .passes()
        .has("storage: read", "ok", "")
        .has("storage: signed URL", "ok", "")
        .has("storage: write", "skipped", "read-only");
    assert_eq!(writes(), [""; 0]);
    Checked::yaml(&reader).fails(&["storage: write"]);
    repository.push("v2", &image);
    repository.assert_serves("v1", &image);
}
