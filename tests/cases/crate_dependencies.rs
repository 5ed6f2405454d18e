//! The dependencies that each crate may declare, and the libraries that it must not use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use roadstead_tests::Run;
use serde_json::Value;

/// Each crate with the crates of the workspace that it may depend on.
const ALLOWED: &[(&str, &[&str])] = &[
    ("roadstead-oci", &[]),
    ("roadstead-config", &["roadstead-oci"]),
    ("roadstead-files", &[]),
    ("roadstead-outgoing", &["roadstead-files"]),
    ("roadstead-listen", &["roadstead-config", "roadstead-files"]),
    (
        "roadstead-telemetry",
        &["roadstead-config", "roadstead-files", "roadstead-outgoing"],
    ),
    (
        "roadstead-serve",
        &["roadstead-listen", "roadstead-telemetry"],
    ),
    ("roadstead-machine", &["roadstead-oci"]),
    ("roadstead-proto", &[]),
    (
        "roadstead-metadata",
        &[
            "roadstead-files",
            "roadstead-machine",
            "roadstead-oci",
            "roadstead-proto",
        ],
    ),
    (
        "roadstead-metadata-server",
        &[
            "roadstead-machine",
            "roadstead-metadata",
            "roadstead-proto",
            "roadstead-telemetry",
        ],
    ),
    (
        "roadstead-acme",
        &[
            "roadstead-files",
            "roadstead-listen",
            "roadstead-metadata",
            "roadstead-outgoing",
        ],
    ),
    ("roadstead-storage", &["roadstead-oci"]),
    (
        "roadstead-s3",
        &[
            "roadstead-config",
            "roadstead-files",
            "roadstead-outgoing",
            "roadstead-storage",
        ],
    ),
    (
        "roadstead-clouds",
        &[
            "roadstead-config",
            "roadstead-files",
            "roadstead-outgoing",
            "roadstead-storage",
        ],
    ),
    ("roadstead-cache", &["roadstead-config", "roadstead-oci"]),
    (
        "roadstead-auth",
        &[
            "roadstead-config",
            "roadstead-files",
            "roadstead-oci",
            "roadstead-outgoing",
        ],
    ),
    (
        "roadstead-events",
        &["roadstead-config", "roadstead-oci", "roadstead-outgoing"],
    ),
    (
        "roadstead-garbage",
        &["roadstead-machine", "roadstead-oci", "roadstead-storage"],
    ),
    (
        "roadstead-retention",
        &["roadstead-auth", "roadstead-config", "roadstead-oci"],
    ),
    (
        "roadstead-upstream",
        &["roadstead-config", "roadstead-oci", "roadstead-outgoing"],
    ),
    ("roadstead-page", &["roadstead-oci"]),
    (
        "roadstead-verify",
        &[
            "roadstead-config",
            "roadstead-garbage",
            "roadstead-oci",
            "roadstead-storage",
        ],
    ),
    (
        "roadstead-registry",
        &[
            "roadstead-auth",
            "roadstead-cache",
            "roadstead-config",
            "roadstead-events",
            "roadstead-garbage",
            "roadstead-metadata",
            "roadstead-oci",
            "roadstead-page",
            "roadstead-retention",
            "roadstead-serve",
            "roadstead-storage",
            "roadstead-telemetry",
            "roadstead-upstream",
            "roadstead-verify",
        ],
    ),
    (
        "roadstead",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-cache",
            "roadstead-clouds",
            "roadstead-config",
            "roadstead-events",
            "roadstead-files",
            "roadstead-garbage",
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata",
            "roadstead-metadata-server",
            "roadstead-outgoing",
            "roadstead-registry",
            "roadstead-retention",
            "roadstead-s3",
            "roadstead-serve",
            "roadstead-storage",
            "roadstead-telemetry",
            "roadstead-verify",
        ],
    ),
    (
        "roadstead-gateway",
        &[
            "roadstead-config",
            "roadstead-files",
            "roadstead-metadata",
            "roadstead-oci",
            "roadstead-serve",
            "roadstead-telemetry",
        ],
    ),
    ("roadstead-powercut", &[]),
    ("roadstead-bench", &[]),
    ("roadstead-models", &["roadstead-machine", "roadstead-oci"]),
    (
        "roadstead-tests",
        &[
            "roadstead-config",
            "roadstead-metadata",
            "roadstead-oci",
            "roadstead-powercut",
        ],
    ),
];

/// Libraries that only these crates may depend on, apart from tests.
const ONLY_IN: &[(&str, &[&str])] = &[
    (
        "axum",
        &["roadstead-gateway", "roadstead-registry", "roadstead-serve"],
    ),
    (
        "hyper",
        &["roadstead-gateway", "roadstead-serve", "roadstead-outgoing"],
    ),
    (
        "hyper-util",
        &[
            "roadstead-gateway",
            "roadstead-serve",
            "roadstead-metadata",
            "roadstead-outgoing",
        ],
    ),
    ("hyper-rustls", &["roadstead-outgoing"]),
    ("instant-acme", &["roadstead-acme"]),
    ("rcgen", &["roadstead-acme", "roadstead-metadata"]),
    (
        "aws-lc-rs",
        &["roadstead-acme", "roadstead-auth", "roadstead-metadata"],
    ),
    ("aws-sdk-s3", &["roadstead-s3"]),
    ("aws-config", &["roadstead-s3"]),
    ("object_store", &["roadstead-clouds"]),
    (
        "redb",
        &[
            "roadstead-metadata",
            "roadstead-metadata-server",
            "roadstead-events",
        ],
    ),
    ("openraft", &["roadstead-metadata-server"]),
    ("prost", &["roadstead-proto"]),
    (
        "tonic",
        &[
            "roadstead-proto",
            "roadstead-metadata",
            "roadstead-metadata-server",
        ],
    ),
    ("askama", &["roadstead-page"]),
    ("psl", &["roadstead-upstream"]),
    ("http-auth", &["roadstead-upstream"]),
    ("redis", &["roadstead-cache"]),
    ("bcrypt", &["roadstead-auth"]),
    ("jsonwebtoken", &["roadstead-auth"]),
    ("ureq", &[]),
    ("rustls-native-certs", &["roadstead-outgoing"]),
    (
        "rustix",
        &[
            "roadstead-files",
            "roadstead-listen",
            "roadstead-metadata",
            "roadstead-serve",
            "roadstead-storage",
            "roadstead-telemetry",
            "roadstead",
        ],
    ),
    (
        "rustls",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-files",
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata",
            "roadstead-outgoing",
            "roadstead",
        ],
    ),
    (
        "tokio-rustls",
        &[
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata",
        ],
    ),
    ("hickory-resolver", &["roadstead-gateway"]),
    ("ppp", &["roadstead-gateway", "roadstead-serve"]),
    (
        "x509-parser",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-files",
            "roadstead-listen",
        ],
    ),
    ("listenfd", &["roadstead-listen"]),
    ("lettre", &["roadstead-telemetry"]),
    ("prometheus-client", &["roadstead-telemetry"]),
    ("opentelemetry", &["roadstead-telemetry"]),
    ("opentelemetry_sdk", &["roadstead-telemetry"]),
    ("tracing-subscriber", &["roadstead-telemetry"]),
    ("saphyr-parser", &["roadstead-config"]),
    ("stateright", &["roadstead-models"]),
    ("clap", &["roadstead"]),
    ("anyhow", &["roadstead"]),
];

/// Pure crates: no runtime, no clock, no network.
const PURE: &[&str] = &["roadstead-oci", "roadstead-machine", "roadstead-config"];
const IMPURE: &[&str] = &[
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
                name(package),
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
    let table: BTreeMap<&str, &[&str]> = ALLOWED.iter().copied().collect();
    for (package, used) in dependencies() {
        let allowed = table
            .get(package.as_str())
            .unwrap_or_else(|| panic!("{package} is missing in the table ALLOWED"));
        for other in used.iter().filter(|other| other.starts_with("roadstead")) {
            assert!(
                allowed.contains(&other.as_str()),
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
            "roadstead-tests" | "roadstead-powercut" | "roadstead-bench"
        ) {
            continue;
        }
        for (library, users) in ONLY_IN {
            assert!(
                users.contains(&package.as_str()) || !used.contains(*library),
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

/// `clippy.toml` forbids `std::env::var`, but not `var_os` and `vars`. Tests may read the environment: it selects the
/// seeds of the simulation, for example.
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
            "--exclude=*_tests.rs",
        ])
        .ok();
    for file in sources.text().lines() {
        assert!(
            file.starts_with("nodes/config/"),
            "{file} reads the environment"
        );
    }
}
