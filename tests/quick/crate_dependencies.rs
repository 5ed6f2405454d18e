//! The dependencies that each crate may declare, and the libraries that it must not use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use roadstead_tests::Run;
use serde_json::Value;

/// Each crate with the crates of the workspace that it may depend on, beside `util`. Names lack `roadstead-`.
const ALLOWED: &str = "
    util:
    oci:
    config: oci
    pem:
    dialler:
    http-client: dialler pem
    listen: config pem
    telemetry: config http-client pem
    http-server: listen telemetry
    admission: config http-server oci telemetry
    machine: oci
    proto:
    metadata-client: dialler machine oci pem proto
    metadata-server: machine metadata-client proto telemetry
    acme: config http-client listen metadata-client pem telemetry
    storage-driver: oci
    sharing: oci storage-driver
    disk-cache: config oci storage-driver telemetry
    objects: http-client storage-driver
    s3: config http-client objects pem storage-driver
    clouds: config http-client objects pem storage-driver
    redirects: config http-client pem storage-driver
    cache: config oci telemetry
    auth: config http-client oci pem
    webhooks: config http-client oci storage-driver
    repository: config machine oci storage-driver tag-rules
    tag-rules: config oci
    upstream: config http-client oci
    verify: config oci repository storage-driver
    storage-state: metadata-client oci storage-driver
    journal: config machine oci repository storage-driver verify webhooks
    pulls: auth config journal metadata-client oci repository storage-driver
    images: cache config http-server journal metadata-client oci pulls repository sharing storage-driver tag-rules
    quotas: config images metadata-client oci repository storage-driver storage-state tag-rules telemetry
    commands: oci
    content: auth cache config disk-cache http-server images journal metadata-client oci pulls quotas redirects repository sharing storage-driver storage-state tag-rules telemetry verify webhooks
    last-known: cache config content disk-cache images metadata-client oci repository storage-driver telemetry
    tokens: auth config metadata-client oci storage-driver telemetry
    mirror: commands config content http-server images metadata-client oci pulls repository storage-driver storage-state telemetry upstream
    replication: auth cache commands config content http-server images journal metadata-client mirror oci quotas repository storage-driver tag-rules tokens upstream verify
    archive: commands config content http-server images journal oci repository storage-driver tag-rules
    backup: config journal oci repository storage-driver verify
    admin: commands config content images metadata-client oci repository storage-driver storage-state verify
    gc: admin config content journal machine metadata-client mirror oci quotas repository storage-driver telemetry webhooks
    retention: admin config content images journal metadata-client oci quotas replication repository storage-driver tag-rules telemetry
    jobs: admin archive config content gc journal metadata-client mirror oci quotas replication repository retention storage-driver storage-state telemetry verify
    api: admin admission auth commands config content http-server images jobs journal last-known metadata-client mirror oci replication repository retention sharing storage-driver storage-state tag-rules telemetry tokens webhooks
    web: admin admission api auth config content http-server images journal metadata-client mirror oci quotas replication repository retention storage-driver tag-rules telemetry tokens
    server: acme admin api auth cache clouds config content disk-cache gateway http-client http-server jobs listen metadata-client metadata-server mirror objects oci pem pulls redirects replication s3 sharing storage-driver storage-state telemetry tokens verify web webhooks
    check: auth cache config gateway http-client metadata-client objects pem redirects replication server storage-driver telemetry upstream
    roadstead: admin archive auth backup check commands config content http-client images journal last-known listen metadata-client mirror objects oci quotas replication repository retention server storage-driver storage-state tag-rules telemetry tokens verify
    gateway: admission config dialler http-client http-server metadata-client oci pem telemetry
    powercut:
    bench: mock-http
    features: storage-driver
    fuzz: archive commands config content images metadata-client oci replication storage-driver
    mock-http:
    model:
    models: machine oci replication
    seeded:
    simulation: admin config content dialler gateway http-client http-server journal metadata-client metadata-server model objects oci quotas replication repository retention seeded server storage-driver
    tests: config metadata-client mock-http oci powercut
";

/// Libraries that only these crates may depend on, apart from tests.
const ONLY_IN: &str = "
    axum: api gateway http-server web
    hyper: gateway http-client http-server
    hyper-util: gateway http-client http-server metadata-client
    hyper-rustls: http-client
    instant-acme: acme
    rcgen: acme metadata-client
    aws-lc-rs: acme auth metadata-client redirects web
    aws-lc-sys: oci redirects
    aws-sdk-s3: s3
    aws-config: s3
    object_store: clouds
    redb: util webhooks metadata-client metadata-server
    openraft: metadata-server
    prost: proto
    tonic: metadata-client metadata-server proto
    askama: web
    psl: upstream
    http-auth: upstream
    redis: cache
    bcrypt: auth
    jsonwebtoken: auth
    ureq:
    rustls-native-certs: http-client
    rustix: util check disk-cache http-server listen metadata-client pem roadstead server storage-driver telemetry
    rustls: acme auth check gateway http-client listen metadata-client pem server
    tokio-rustls: gateway listen metadata-client
    hickory-resolver: gateway
    ppp: gateway http-server
    x509-parser: acme auth check http-client listen pem
    listenfd: listen
    lettre: telemetry
    prometheus-client: telemetry
    opentelemetry: telemetry
    opentelemetry_sdk: telemetry
    tracing-subscriber: telemetry
    saphyr-parser: config
    encoding_rs: pem
    url: config http-client
    stateright: models
    clap: roadstead
    anyhow: check roadstead server
";

/// Pure crates: no runtime, no clock, no network.
const PURE: &[&str] = &["oci", "machine", "config", "model"];
const IMPURE: &[&str] = &[
    "roadstead-util",
    "tokio",
    "futures",
    "async-trait",
    "hyper",
    "axum",
    "redb",
    "rustix",
    "rustls",
    "getrandom",
];

fn table(text: &str) -> BTreeMap<&str, Vec<&str>> {
    let rows = text.lines().filter_map(|row| row.split_once(':'));
    rows.map(|(name, others)| (name.trim(), others.split_whitespace().collect()))
        .collect()
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// The dependencies in the manifest of each crate, without development dependencies.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let metadata = Run::new(env!("CARGO"))
        .dir(root())
        .args([
            "metadata",
            "--no-deps",
            "--offline",
            "--format-version",
            "1",
        ])
        .ok()
        .json();
    let name = |value: &Value| value["name"].as_str().expect("a name").to_owned();
    let packages = metadata["packages"].as_array().expect("a list").iter();
    packages
        .map(|package| {
            let declared = package["dependencies"].as_array().expect("a list").iter();
            (
                name(package).replace("roadstead-", ""),
                declared
                    .filter(|declared| declared["kind"] != "dev")
                    .map(name)
                    .collect(),
            )
        })
        .collect()
}

#[test]
fn crates_depend_only_on_allowed_crates() {
    let table = table(ALLOWED);
    for (package, used) in dependencies() {
        let allowed = table
            .get(package.as_str())
            .unwrap_or_else(|| panic!("{package} is missing in the table ALLOWED"));
        for other in used
            .iter()
            .filter_map(|other| other.strip_prefix("roadstead-"))
        {
            assert!(
                other == "util" || allowed.contains(&other),
                "{package} must not depend on {other}"
            );
        }
    }
}

#[test]
fn libraries_are_used_only_by_allowed_crates() {
    for (package, used) in dependencies() {
        if matches!(
            package.as_str(),
            "tests" | "powercut" | "bench" | "features" | "seeded" | "simulation"
        ) {
            continue;
        }
        for (library, users) in table(ONLY_IN) {
            assert!(
                users.contains(&package.as_str()) || !used.contains(library),
                "{package} must not depend on {library}"
            );
        }
        if PURE.contains(&package.as_str()) {
            for library in IMPURE {
                assert!(
                    !used.contains(*library),
                    "{package} is pure and must not depend on {library}"
                );
            }
        }
    }
}

/// Each package that these options select, with its features.
fn features(options: &[&str]) -> BTreeSet<String> {
    let tree = Run::new(env!("CARGO"))
        .dir(root())
        .args(["tree", "--offline", "--prefix=none", "--format={p} [{f}]"])
        .args(options)
        .ok();
    let text = tree.text();
    let packages = text.lines().map(|line| line.trim_end_matches(" (*)"));
    packages.map(str::to_owned).collect()
}

#[test]
fn the_tests_reuse_each_library_of_the_first_run() {
    let first_run = features(&["--edges=no-dev"]);
    let built_again = &first_run - &features(&["--workspace"]);

    assert!(first_run.len() > 100, "{first_run:#?}");
    assert!(
        built_again.is_empty(),
        "the tests add features to these; name them in tests/features/Cargo.toml: {built_again:#?}"
    );
}

#[test]
fn the_installed_program_has_no_clock_for_tests() {
    let mut installed = features(&["--edges=no-dev", "--package=roadstead"]);
    installed.retain(|package| package.starts_with("tokio v"));

    assert_eq!(installed.len(), 1, "{installed:#?}");
    assert!(!installed.iter().any(|tokio| tokio.contains("test-util")));
}

/// `clippy.toml` forbids `std::env::var`, but not `var_os` and `vars`. Tests may read the environment: it selects the
/// seeds of the simulation, for example. A build script is no part of the program, and cargo talks to it by variables.
#[test]
fn only_the_configuration_reads_the_environment() {
    let sources = Run::new("grep")
        .dir(root())
        .args([
            "-rlE",
            "env::(var|vars)",
            "nodes",
            "--include=*.rs",
            "--exclude-dir=simulation",
            "--exclude=tests.rs",
            "--exclude-dir=tests",
            "--exclude=build.rs",
        ])
        .ok();
    for file in sources.text().lines() {
        assert!(
            file.starts_with("nodes/config/"),
            "{file} reads the environment"
        );
    }
}

#[test]
fn packages_are_named_like_their_folders() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let lines = manifest
        .lines()
        .filter_map(|line| line.strip_prefix("roadstead-"));
    let packages: Vec<_> = lines
        .filter_map(|line| line.split_once(" = { path = "))
        .collect();
    assert!(!packages.is_empty());
    for (package, path) in packages {
        let folder = path.trim_matches(['"', ' ', '}']).replace('/', "-");
        assert!(
            format!("-{folder}").ends_with(&format!("-{package}")),
            "roadstead-{package} is in {path}"
        );
    }
}
