//! Signed URLs, their keys, and clients that skip the distribution.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::{
    Document, Kind, Options, Registry, Run, Seaweed, registry, scratch, wait_for, wait_until,
};
use serde_json::json;

use super::{in_bucket, location, path_of, pushed};
use crate::s3::SOON;

fn openssl(dir: &Path, args: &str) {
    Run::new("openssl").args(args.split(' ')).dir(dir).ok();
}

/// A key in PKCS #1, the only form that the reference reads.
fn key_in(dir: &Path) -> PathBuf {
    openssl(dir, "genrsa -traditional -out key.pem 2048");
    dir.join("key.pem")
}

fn cloudfront(key: &Path, more: &str) -> String {
    format!(
        "middleware: {{storage: [{{name: cloudfront, options: \
         {{baseurl: cdn.example/path, privatekey: {}, keypairid: K2EXAMPLE, {more}}}}}]}}",
        key.display()
    )
}

fn parameter<'a>(url: &'a str, name: &str) -> &'a str {
    let mut parameters = url.split(['?', '&']).filter_map(|it| it.split_once('='));
    parameters.find(|(key, _)| *key == name).expect(name).1
}

/// The URLs of both registries from one second, so that they expire together.
fn of_one_second(both: [&Registry; 2], method: &str, blob: &Document) -> [String; 2] {
    wait_for("both URLs expire in the same second", SOON, || {
        let [one, other] = both.map(|registry| location(registry, method, blob));
        (parameter(&one, "Expires") == parameter(&other, "Expires")).then_some([one, other])
    })
}

#[test]
fn urls_equal_those_of_the_reference_with_the_key_in_any_form() {
    let (seaweed, dir) = (Seaweed::start(), scratch());
    let key = key_in(dir.path());
    openssl(dir.path(), "pkey -in key.pem -out pkcs8.pem");
    openssl(dir.path(), "pkey -in key.pem -outform DER -out key.der");
    let text = std::fs::read_to_string(&key).unwrap();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    std::fs::write(dir.path().join("windows.pem"), windows).unwrap();
    let options = |root: &str, key: &str| -> Options {
        in_bucket(&seaweed, root)
            .env("REGISTRY_LOG_LEVEL", "debug")
            .yaml(&cloudfront(&dir.path().join(key), "duration: 3000s"))
    };
    for (root, keys) in [
        ("a/b/", ["key.pem", "pkcs8.pem"]),
        ("", ["key.der", "windows.pem"]),
    ] {
        let reference = Registry::start(Kind::Reference, options(root, "key.pem"));
        for key in keys {
            let mut registry = Registry::roadstead(options(root, key));
            let blob = pushed(&registry);
            for method in ["GET", "HEAD"] {
                let [ours, theirs] = of_one_second([&registry, &reference], method, &blob);
                assert_eq!(ours, theirs, "{key}");
                let resource = format!("https://cdn.example/path/{root}{}?", path_of(&blob));
                assert!(ours.starts_with(&resource), "{ours}");
            }
            registry.stop();
            let log = registry.log();
            assert!(!log.contains("Key-Pair-Id"), "{log}");
            assert!(text.lines().all(|line| !log.contains(line)), "{log}");
        }
    }
}

#[test]
fn an_unusable_key_stops_the_start_with_its_cause() {
    let dir = scratch();
    key_in(dir.path());
    let curve = "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out curve.pem";
    openssl(dir.path(), curve);
    openssl(dir.path(), "rsa -in key.pem -pubout -out public.pem");
    let encrypt = "pkey -in key.pem -aes128 -passout pass:secret -out encrypted.pem";
    openssl(dir.path(), encrypt);
    for (file, cause) in [
        ("curve.pem", "not RSA"),
        ("public.pem", "a public key"),
        ("encrypted.pem", "is encrypted"),
        ("missing.pem", "cannot be read"),
    ] {
        let storage = roadstead_tests::seaweed::storage("127.0.0.1:1", "a");
        let storage = storage.replace("disable: true", "disable: false");
        let middleware = cloudfront(Path::new(file), "");
        let config = format!("version: 0.1\nstorage:\n{storage}{middleware}\n");
        std::fs::write(dir.path().join("config.yml"), config).unwrap();
        let serve = registry::command().args(["serve", "config.yml"]);
        let printed = serve.dir(dir.path()).fails().printed();
        for expected in ["privatekey", file, cause] {
            assert!(printed.contains(expected), "{printed}");
        }
    }
}

#[test]
fn clients_in_the_named_regions_are_sent_to_the_bucket() {
    let (seaweed, dir) = (Seaweed::start(), scratch());
    let stage = Arc::new(AtomicUsize::new(0));
    let current = Arc::clone(&stage);
    let list = MockServer::start(move |_request| {
        let [near, far] = match current.load(Ordering::SeqCst) {
            1 => ["192.0.2.0/24", "198.51.100.0/24"],
            3 => ["198.51.100.0/24", "192.0.2.0/24"],
            _ => return Response::new(500),
        };
        let ranges = json!({
            "prefixes": [{"ip_prefix": near, "region": "eu-west-1"}, {"ip_prefix": far, "region": "us-east-1"}],
            "ipv6_prefixes": [{"ipv6_prefix": "2001:db8::/32", "region": "eu-west-1"}],
        });
        Response::json(200, ranges)
    });
    let filter = format!(
        "ipfilteredby: awsregion, awsregion: eu-west-1, updatefrequency: 100ms, iprangesurl: '{}'",
        list.url()
    );
    let options = in_bucket(&seaweed, "a").yaml(&cloudfront(&key_in(dir.path()), &filter));
    // Remote clients are not redirected to loopback.
    let options = options.env(
        "REGISTRY_STORAGE_S3_REDIRECTENDPOINT",
        "https://bucket.example",
    );
    let mut registry = Registry::roadstead(options.clone());
    let blob = pushed(&registry);
    let is_direct = |registry: &Registry, client: &str| {
        let target = format!("/v2/app/blobs/{}", blob.digest);
        let call = registry.client().call("GET", &target);
        let answer = call.header("x-forwarded-for", client).send();
        let answer = answer.expect_status(307);
        !answer.location().starts_with("https://cdn.example/")
    };
    assert!(!is_direct(&registry, "192.0.2.7"), "there is no list yet");
    let has_warned = || registry.log().contains("could not load");
    wait_until("the missing list is logged", SOON, has_warned);

    stage.store(1, Ordering::SeqCst);
    wait_until("a list arrives", SOON, || is_direct(&registry, "192.0.2.7"));
    assert!(is_direct(&registry, "2001:db8::7"));
    assert!(!is_direct(&registry, "198.51.100.7"));
    assert!(!is_direct(&registry, "192.0.2.7, 203.0.113.9"));

    stage.store(2, Ordering::SeqCst);
    let asked = list.requests().len();
    wait_until("updates fail", SOON, || list.requests().len() > asked + 2);
    assert!(is_direct(&registry, "192.0.2.7"), "the last list stays");

    stage.store(3, Ordering::SeqCst);
    let has_changed = || is_direct(&registry, "198.51.100.7");
    wait_until("the list changes", SOON, has_changed);
    assert!(!is_direct(&registry, "192.0.2.7"));
    registry.stop();

    let registry = Registry::roadstead(options.yaml("proxies: {trusted: []}"));
    let has_list = || registry.log().contains("loaded the AWS");
    wait_until("a list arrives", SOON, has_list);
    assert!(!is_direct(&registry, "198.51.100.7"), "no proxy is trusted");
}
