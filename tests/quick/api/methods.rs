//! HTTP methods: which methods each path supports, and the response to others.

use roadstead_tests::{Options, Registry};

use super::steps::{blob, has, has_no, put, refused, roadstead, sha256};

const METHODS: [&str; 8] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "TRACE", "BREW",
];

/// Each kind of path, with its `Allow` header.
fn targets() -> Vec<(String, &'static str)> {
    let digest = sha256(b"x");
    vec![
        ("/v2/_catalog".to_owned(), "GET, HEAD"),
        ("/v2/_roadstead/replication/changes".to_owned(), "GET, HEAD"),
        ("/v2/m/tags/list".to_owned(), "GET, HEAD"),
        (format!("/v2/m/referrers/{digest}"), "GET, HEAD"),
        ("/v2/m/manifests/tag".to_owned(), "DELETE, GET, HEAD, PUT"),
        (
            format!("/v2/m/manifests/{digest}"),
            "DELETE, GET, HEAD, PUT",
        ),
        (format!("/v2/m/blobs/{digest}"), "DELETE, GET, HEAD"),
        ("/v2/m/blobs/uploads/".to_owned(), "POST"),
        (
            "/v2/m/blobs/uploads/some-id".to_owned(),
            "DELETE, GET, HEAD, PATCH, PUT",
        ),
    ]
}

/// A unit test of the registry server compares the same list with its code.
#[test]
fn every_documented_route_is_tested() {
    let fits = |path: &str, route: &str| {
        let (path, route) = (path.split('/'), route.split('/'));
        let mut pairs = path.clone().zip(route.clone());
        path.count() == route.count()
            && pairs.all(|(segment, pattern)| segment == pattern || pattern.starts_with('<'))
    };
    let targets = targets();
    let documentation = include_str!("../../../docs/api.md");
    let rows = documentation
        .lines()
        .filter_map(|row| row.strip_prefix("| `/v2/"));
    for row in rows {
        let (route, methods) = row.split_once("` | ").expect("a route and its methods");
        let (route, methods) = (format!("/v2/{route}"), methods.trim_end_matches(" |"));
        let is_tested =
            |(path, allowed): &(String, &str)| *allowed == methods && fits(path, &route);
        assert!(
            methods == "all" || targets.iter().any(is_tested),
            "{route} is not among the targets"
        );
    }
}

#[test]
fn an_unsupported_method_returns_405_with_the_allowed_methods() {
    let registry = roadstead();
    for (path, allowed) in targets() {
        for method in METHODS {
            let answer = registry.client().call(method, &path).send();
            if allowed.split(", ").any(|known| known == method) {
                assert_ne!(answer.status, 405, "{method} {path}");
                continue;
            }
            has(&answer, "allow", allowed);
            if method == "HEAD" {
                assert!(answer.expect_status(405).body.is_empty());
            } else {
                refused(answer, 405, "UNSUPPORTED");
            }
        }
    }
}

/// As in the reference, every method gets a response.
#[test]
fn the_root_and_the_base_answer_every_method() {
    let registry = roadstead();
    for (path, body) in [("/", ""), ("/v2/", "{}")] {
        for method in METHODS.into_iter().chain(["OPTIONS"]) {
            let answer = registry
                .client()
                .call(method, path)
                .send()
                .expect_status(200);
            let body = if method == "HEAD" { "" } else { body };
            assert_eq!(answer.text(), body, "{method} {path}");
            has_no(&answer, "allow");
        }
    }
}

#[test]
fn options_returns_the_methods_of_the_path() {
    let registry = roadstead();
    for (path, allowed) in targets() {
        let answer = registry.client().call("OPTIONS", &path).send();
        has(&answer.clone().expect_status(200), "allow", allowed);
        assert!(answer.body.is_empty(), "{path}");
    }
    let nowhere = registry.client().call("OPTIONS", "/nowhere").send();
    nowhere.expect_status(404);
}

/// An invalid repository name is reported only for methods that the path supports.
#[test]
fn the_method_is_checked_before_the_repository_name() {
    let registry = roadstead();
    let answer = registry.client().post("/v2/NO/tags/list");
    refused(answer, 405, "UNSUPPORTED");
    let answer = registry.client().get("/v2/NO/tags/list");
    refused(answer, 400, "NAME_INVALID");
}

#[test]
fn a_read_only_registry_serves_reads_and_refuses_writes() {
    let root = roadstead_tests::scratch();
    let writable = Registry::roadstead(Options::default().root(root.path()));
    let repository = writable.repository("kept");
    let (digest, manifest) = (blob(&repository, b"kept"), put(&repository, "tag"));
    drop(writable);
    let variable = "REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED";
    let registry = Registry::roadstead(Options::default().root(root.path()).env(variable, "true"));
    let repository = registry.repository("kept");
    assert_eq!(
        repository.manifest("tag").expect_status(200).body,
        manifest.bytes
    );
    assert_eq!(repository.blob(&digest).expect_status(200).body, b"kept");
    let writes = [
        registry.client().post(&repository.path("blobs/uploads/")),
        repository.push_manifest("other", &manifest),
        repository.delete_manifest("tag"),
        repository.delete_blob(&digest),
    ];
    for answer in writes {
        refused(answer, 405, "UNSUPPORTED");
    }
    assert_eq!(repository.tags(), ["tag"]);
}
