//! The proxies for URLs.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::PROXY_AUTHORIZATION;
use http::{Request, Uri};

use super::{Proxies, Variables};

fn proxies(no: &str) -> Proxies {
    Proxies::new(Variables {
        http: "http://me:hunter2@plain.test:3128".to_owned(),
        https: "secure.test:3129".to_owned(),
        no: no.to_owned(),
    })
}

fn through(no: &str, url: &str) -> Option<String> {
    let proxy = proxies(no).proxy_for(&url.parse::<Uri>().unwrap());
    proxy.map(|proxy| proxy.to_string())
}

#[test]
fn the_proxy_depends_on_the_scheme() {
    assert_eq!(
        through("", "http://store.test/").as_deref(),
        Some("http://plain.test:3128")
    );
    assert_eq!(
        through("", "https://store.test/").as_deref(),
        Some("http://secure.test:3129")
    );
    let none = Proxies::default();
    assert!(
        none.proxy_for(&Uri::from_static("https://store.test/"))
            .is_none()
    );
}

#[test]
fn no_proxy_follows_the_rules_of_go() {
    for (no, url, is_direct) in [
        ("store.test", "https://store.test/", true),
        ("store.test", "https://eu.store.test/", true),
        ("store.test", "https://restore.test/", false),
        (".store.test", "https://eu.store.test/", true),
        ("*.store.test", "https://eu.store.test/", true),
        ("a.test, store.test", "https://STORE.test/", true),
        ("*", "https://store.test/", true),
        ("store.test:443", "https://store.test/", true),
        ("store.test:8443", "https://store.test/", false),
        ("store.test:8443", "https://store.test:8443/", true),
        ("10.0.0.0/8", "http://10.1.2.3:9000/", true),
        ("10.0.0.0/8", "http://11.1.2.3:9000/", false),
        ("10.1.2.3", "http://10.1.2.3:9000/", true),
        ("10.1.2.3:9000", "http://10.1.2.3:9000/", true),
        ("10.1.2.3:9001", "http://10.1.2.3:9000/", false),
        ("fd00::/8", "http://[fd00::1]:9000/", true),
        ("[fd00::1]:9000", "http://[fd00::1]:9000/", true),
        ("fd00::1", "http://[fd00::2]:9000/", false),
        ("", "https://store.test/", false),
    ] {
        assert_eq!(through(no, url).is_none(), is_direct, "{no:?} and {url}");
    }
}

#[test]
fn this_machine_and_link_local_addresses_are_reached_directly() {
    for near in [
        "http://localhost:9000/",
        "http://127.0.0.1:9000/",
        "https://[::1]:9000/",
        "http://169.254.169.254/latest/",
    ] {
        assert_eq!(through("", near), None, "{near}");
    }
}

#[test]
fn only_requests_that_the_proxy_reads_have_its_credentials() {
    let login = |url: &str| {
        let mut request = Request::builder().uri(url).body(()).unwrap();
        proxies("direct.test").authorize(&mut request);
        request.headers().get(PROXY_AUTHORIZATION).cloned()
    };
    assert_eq!(
        login("http://store.test/").unwrap(),
        "Basic bWU6aHVudGVyMg=="
    );
    assert_eq!(login("https://store.test/"), None);
    assert_eq!(login("http://direct.test/"), None);
}

#[test]
fn proxies_are_printed_without_passwords() {
    let proxies = Proxies::new(Variables {
        http: "http://me:hunter2@plain.test:3128".to_owned(),
        https: "ftp://me:hunter2@secure.test".to_owned(),
        no: String::new(),
    });
    let named: Vec<_> = proxies.named().collect();
    let expected = [
        ("HTTP_PROXY", Some("http://plain.test:3128".to_owned())),
        ("HTTPS_PROXY", None),
    ];
    assert_eq!(named, expected);
    assert!(!format!("{proxies:?}").contains("hunter2"));
}

/// People write passwords into the variable as they are.
#[test]
fn no_character_of_a_password_is_taken_for_the_address() {
    for sign in [
        "@", "#", "/", "?", ":", "%", "%40", " ", "[", "\\", "é", "\"", "|",
    ] {
        let password = format!("hunt{sign}er2");
        for text in [
            format!("http://me:{password}@plain.test:3128"),
            format!("me:{password}@plain.test:3128"),
            format!("\"http://me:{password}@plain.test:3128/\"\n"),
        ] {
            let proxies = Proxies::new(Variables {
                http: text.clone(),
                ..Variables::default()
            });
            let named = proxies.named().next();
            let expected = Some("http://plain.test:3128".to_owned());
            assert_eq!(named, Some(("HTTP_PROXY", expected)), "{text}");
            let mut request = Request::builder()
                .uri("http://store.test/")
                .body(())
                .unwrap();
            proxies.authorize(&mut request);
            let plain = format!("me:{}", password.replace("%40", "@"));
            let login = format!("Basic {}", BASE64_STANDARD.encode(plain));
            assert_eq!(request.headers()[PROXY_AUTHORIZATION], login, "{text}");
        }
    }
}

#[test]
fn invalid_addresses_are_not_used() {
    for text in [
        "http://",
        "plain.test:port",
        "http://me:hunter2@",
        "http://a b",
        ":3128",
    ] {
        let proxies = Proxies::new(Variables {
            http: text.to_owned(),
            ..Variables::default()
        });
        assert_eq!(proxies.named().next(), Some(("HTTP_PROXY", None)), "{text}");
    }
}
