//! The dependencies that each crate may declare, and the libraries that it must not use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use roadstead_tests::Run;
use serde_json::Value;

/// Each crate with the crates of the workspace that it may depend on.
const ALLOWED: &[(&str, &[&str])] = &[
    ("roadstead-oci", &[]),
    ("roadstead-config", &["roadstead-oci"]),
    ("roadstead-pem", &[]),
    ("roadstead-http-client", &["roadstead-pem"]),
    ("roadstead-listen", &["roadstead-config", "roadstead-pem"]),
    (
        "roadstead-telemetry",
        &["roadstead-config", "roadstead-pem", "roadstead-http-client"],
    ),
    (
        "roadstead-http-server",
        &["roadstead-listen", "roadstead-telemetry"],
    ),
    ("roadstead-machine", &["roadstead-oci"]),
    ("roadstead-proto", &[]),
    (
        "roadstead-metadata-client",
        &[
            "roadstead-pem",
            "roadstead-machine",
            "roadstead-oci",
            "roadstead-proto",
        ],
    ),
    (
        "roadstead-metadata-server",
        &[
            "roadstead-machine",
            "roadstead-metadata-client",
            "roadstead-proto",
            "roadstead-telemetry",
        ],
    ),
    (
        "roadstead-acme",
        &[
            "roadstead-pem",
            "roadstead-listen",
            "roadstead-metadata-client",
            "roadstead-http-client",
        ],
    ),
    ("roadstead-storage-driver", &["roadstead-oci"]),
    (
        "roadstead-s3",
        &[
            "roadstead-config",
            "roadstead-pem",
            "roadstead-http-client",
            "roadstead-storage-driver",
        ],
    ),
    (
        "roadstead-clouds",
        &[
            "roadstead-config",
            "roadstead-pem",
            "roadstead-http-client",
            "roadstead-storage-driver",
        ],
    ),
    ("roadstead-cache", &["roadstead-config", "roadstead-oci"]),
    (
        "roadstead-auth",
        &[
            "roadstead-config",
            "roadstead-pem",
            "roadstead-oci",
            "roadstead-http-client",
        ],
    ),
    (
        "roadstead-events",
        &["roadstead-config", "roadstead-oci", "roadstead-http-client"],
    ),
    (
        "roadstead-garbage",
        &[
            "roadstead-machine",
            "roadstead-oci",
            "roadstead-storage-driver",
        ],
    ),
    (
        "roadstead-tag-rules",
        &["roadstead-auth", "roadstead-config", "roadstead-oci"],
    ),
    (
        "roadstead-upstream",
        &["roadstead-config", "roadstead-oci", "roadstead-http-client"],
    ),
    ("roadstead-ui", &["roadstead-oci"]),
    (
        "roadstead-verify",
        &[
            "roadstead-config",
            "roadstead-garbage",
            "roadstead-oci",
            "roadstead-storage-driver",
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
            "roadstead-metadata-client",
            "roadstead-oci",
            "roadstead-ui",
            "roadstead-tag-rules",
            "roadstead-http-server",
            "roadstead-storage-driver",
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
            "roadstead-pem",
            "roadstead-garbage",
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata-client",
            "roadstead-metadata-server",
            "roadstead-http-client",
            "roadstead-registry",
            "roadstead-tag-rules",
            "roadstead-s3",
            "roadstead-http-server",
            "roadstead-storage-driver",
            "roadstead-telemetry",
            "roadstead-verify",
        ],
    ),
    (
        "roadstead-gateway",
        &[
            "roadstead-config",
            "roadstead-pem",
            "roadstead-metadata-client",
            "roadstead-oci",
            "roadstead-http-server",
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
            "roadstead-metadata-client",
            "roadstead-oci",
            "roadstead-powercut",
        ],
    ),
];

/// Libraries that only these crates may depend on, apart from tests.
const ONLY_IN: &[(&str, &[&str])] = &[
    (
        "axum",
        &[
            "roadstead-gateway",
            "roadstead-registry",
            "roadstead-http-server",
        ],
    ),
    (
        "hyper",
        &[
            "roadstead-gateway",
            "roadstead-http-server",
            "roadstead-http-client",
        ],
    ),
    (
        "hyper-util",
        &[
            "roadstead-gateway",
            "roadstead-http-server",
            "roadstead-metadata-client",
            "roadstead-http-client",
        ],
    ),
    ("hyper-rustls", &["roadstead-http-client"]),
    ("instant-acme", &["roadstead-acme"]),
    ("rcgen", &["roadstead-acme", "roadstead-metadata-client"]),
    (
        "aws-lc-rs",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-metadata-client",
        ],
    ),
    ("aws-sdk-s3", &["roadstead-s3"]),
    ("aws-config", &["roadstead-s3"]),
    ("object_store", &["roadstead-clouds"]),
    (
        "redb",
        &[
            "roadstead-metadata-client",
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
            "roadstead-metadata-client",
            "roadstead-metadata-server",
        ],
    ),
    ("askama", &["roadstead-ui"]),
    ("psl", &["roadstead-upstream"]),
    ("http-auth", &["roadstead-upstream"]),
    ("redis", &["roadstead-cache"]),
    ("bcrypt", &["roadstead-auth"]),
    ("jsonwebtoken", &["roadstead-auth"]),
    ("ureq", &[]),
    ("rustls-native-certs", &["roadstead-http-client"]),
    (
        "rustix",
        &[
            "roadstead-pem",
            "roadstead-listen",
            "roadstead-metadata-client",
            "roadstead-http-server",
            "roadstead-storage-driver",
            "roadstead-telemetry",
            "roadstead",
        ],
    ),
    (
        "rustls",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-pem",
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata-client",
            "roadstead-http-client",
            "roadstead",
        ],
    ),
    (
        "tokio-rustls",
        &[
            "roadstead-gateway",
            "roadstead-listen",
            "roadstead-metadata-client",
        ],
    ),
    ("hickory-resolver", &["roadstead-gateway"]),
    ("ppp", &["roadstead-gateway", "roadstead-http-server"]),
    (
        "x509-parser",
        &[
            "roadstead-acme",
            "roadstead-auth",
            "roadstead-pem",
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
