//! Forwarding headers of trusted and untrusted peers.

use proptest::prelude::*;

use super::*;

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        headers.append(*name, value.parse().unwrap());
    }
    headers
}

fn origin(peer: &str, pairs: &[(&'static str, &str)]) -> ClientOrigin {
    let trusted = [
        "10.0.0.0/8".parse().unwrap(),
        "127.0.0.0/8".parse().unwrap(),
    ];
    let peer = ConnectionInfo {
        address: Some(peer.parse().unwrap()),
        is_tls: false,
    };
    ClientOrigin::of(&headers(pairs), Some("asked:5000"), peer, &trusted)
}

fn expect(origin: &ClientOrigin, scheme: &str, host: &str, client: &str) {
    assert_eq!(
        (origin.scheme, origin.host.as_deref()),
        (scheme, Some(host))
    );
    assert_eq!(origin.client, Some(client.parse().unwrap()));
}

#[test]
fn an_untrusted_peer_can_only_ask_for_https() {
    let forwarded_headers = [
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "evil.example"),
        ("x-forwarded-for", "1.1.1.1"),
        ("forwarded", "for=1.1.1.1;proto=https;host=evil.example"),
    ];
    expect(
        &origin("192.0.2.1:9", &forwarded_headers),
        "https",
        "asked:5000",
        "192.0.2.1",
    );
}

#[test]
fn an_untrusted_peer_cannot_leave_https() {
    let peer = ConnectionInfo {
        address: "192.0.2.1:9".parse().ok(),
        is_tls: true,
    };
    let claimed = headers(&[("x-forwarded-proto", "http")]);
    assert_eq!(ClientOrigin::of(&claimed, None, peer, &[]).scheme, "https");
}

#[test]
fn headers_of_a_trusted_proxy_count() {
    let forwarded_headers = [
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "registry.example:8443, inner"),
        ("x-forwarded-for", "192.0.2.7"),
    ];
    let right = ("https", "registry.example:8443", "192.0.2.7");
    expect(
        &origin("10.1.1.1:9", &forwarded_headers),
        right.0,
        right.1,
        right.2,
    );
    expect(
        &origin("[::ffff:10.1.1.1]:9", &forwarded_headers),
        right.0,
        right.1,
        right.2,
    );
    let real_ip = [("x-real-ip", "192.0.2.8")];
    expect(
        &origin("127.0.0.1:9", &real_ip),
        "http",
        "asked:5000",
        "192.0.2.8",
    );
}

#[test]
fn the_client_is_the_nearest_hop_that_is_not_trusted() {
    let made_up = [
        ("x-forwarded-for", "1.1.1.1, 192.0.2.7, 10.0.0.2"),
        ("x-forwarded-for", "10.0.0.3"),
    ];
    expect(
        &origin("10.0.0.1:9", &made_up),
        "http",
        "asked:5000",
        "192.0.2.7",
    );
    let inside = [("x-forwarded-for", "10.0.0.9, 10.0.0.2")];
    expect(
        &origin("10.0.0.1:9", &inside),
        "http",
        "asked:5000",
        "10.0.0.9",
    );
}

#[test]
fn hops_beyond_an_unknown_one_are_ignored() {
    for nearest in ["unknown", "_hidden", "999.1.1.1", "10.0.0.1 x"] {
        let forwarded_headers = format!("192.0.2.7, {nearest}, 10.0.0.2");
        let origin = origin("10.0.0.1:9", &[("x-forwarded-for", &forwarded_headers)]);
        assert_eq!(
            origin.client,
            Some("10.0.0.2".parse().unwrap()),
            "{nearest}"
        );
    }
}

#[test]
fn the_standard_header_comes_before_the_older_ones() {
    let forwarded_headers = [
        (
            "forwarded",
            r#"For="[2001:db8::1]:4711";proto=HTTPS;host="a.example:1", for=10.0.0.2;proto=http;host=inner"#,
        ),
        ("x-forwarded-proto", "http"),
        ("x-forwarded-host", "other"),
    ];
    expect(
        &origin("10.0.0.1:9", &forwarded_headers),
        "https",
        "a.example:1",
        "2001:db8::1",
    );
    let partly = [
        ("forwarded", "for=unknown;proto=ftp"),
        ("x-forwarded-proto", "https"),
    ];
    expect(
        &origin("10.0.0.1:9", &partly),
        "https",
        "asked:5000",
        "10.0.0.1",
    );
}

/// A client could evade a rate limit with a header that the proxy does not set.
#[test]
fn contradicting_headers_are_ignored() {
    let client = |pairs: &[(&'static str, &str)]| origin("10.0.0.1:9", pairs).client.unwrap();
    let (list, standard, real) = ("x-forwarded-for", "forwarded", "x-real-ip");
    for pairs in [
        [(list, "192.0.2.7"), (standard, "for=1.1.1.1")],
        [(standard, "for=192.0.2.7"), (list, "1.1.1.1")],
        [(real, "192.0.2.7"), (list, "1.1.1.1")],
        [(real, "192.0.2.7"), (standard, "for=1.1.1.1")],
        [(list, "192.0.2.7"), (standard, "for=unknown")],
    ] {
        assert_eq!(client(&pairs).to_string(), "10.0.0.1", "{pairs:?}");
    }
    for pairs in [
        [(list, "1.1.1.1, 192.0.2.7"), (standard, "for=192.0.2.7")],
        [(list, "1.1.1.1, 192.0.2.7"), (real, "192.0.2.7")],
        // Two proxies, of which the inner one sets both headers.
        [(list, "192.0.2.7, 10.0.0.2"), (real, "10.0.0.2")],
        [(list, "192.0.2.7"), (standard, "proto=https")],
    ] {
        assert_eq!(client(&pairs).to_string(), "192.0.2.7", "{pairs:?}");
    }
}

#[test]
fn the_nearest_hops_count_in_a_long_list() {
    for name in ["x-forwarded-for", "forwarded"] {
        let hop = |address| match name {
            "forwarded" => format!("for={address}"),
            _ => address,
        };
        let mut hops: Vec<String> = (0..200).map(|n| hop(format!("1.1.1.{n}"))).collect();
        hops.push(hop("192.0.2.7".to_owned()));
        let origin = origin("10.0.0.1:9", &[(name, &hops.join(", "))]);
        assert_eq!(origin.client, Some("192.0.2.7".parse().unwrap()), "{name}");
    }
}

#[test]
fn valid_hosts_are_accepted() {
    for host in [
        "localhost",
        "a_b.example",
        "h:65535",
        "[::1]",
        "[2001:db8::1]:5000",
        "192.0.2.1:5000",
    ] {
        assert!(is_host(host), "{host}");
    }
}

#[test]
fn invalid_hosts_are_ignored() {
    for host in [
        "a/b",
        "a b",
        "a\"b",
        "<script>",
        "a@b",
        "",
        "a:b:c][",
        "h:999999",
        "h:",
        "h:+1",
        ":80",
        "::1",
        "[::1",
        "[::1]5000",
        "[h]",
        "a[b",
    ] {
        let forwarded_headers = [("x-forwarded-host", host), ("forwarded", "host=\"a/b\"")];
        expect(
            &origin("10.0.0.1:9", &forwarded_headers),
            "http",
            "asked:5000",
            "10.0.0.1",
        );
    }
}

proptest! {
    #[test]
    fn any_header_is_read_without_a_panic(forwarded in "\\PC*", list in "[0-9a-f:.,\\[\\] \"]{0,80}") {
        let mut headers = HeaderMap::new();
        for (name, value) in [("forwarded", &forwarded), ("x-forwarded-for", &list), ("x-real-ip", &list)] {
            if let Ok(value) = value.parse() {
                headers.append(name, value);
            }
        }
        let origin = ClientOrigin::of(&headers, Some(&forwarded), ConnectionInfo::default(), &[]);
        prop_assert!(origin.host.is_none_or(|host| is_host(&host)));
    }
}
