//! Invalid settings are reported by their key, without values that may be secret.

use super::*;

fn configured(pairs: &[(&str, &[&str])]) -> Vec<(String, Vec<Secret>)> {
    pairs
        .iter()
        .map(|(name, values)| {
            let values = values.iter().map(|&value| value.to_owned().into());
            ((*name).to_owned(), values.collect())
        })
        .collect()
}

fn compiled(pairs: &[(&str, &[&str])]) -> HeaderMap {
    compile(&configured(pairs)).unwrap()
}

fn values(headers: &HeaderMap, name: &str) -> Vec<String> {
    let values = headers.get_all(name).iter();
    let text = |value: &HeaderValue| value.to_str().unwrap().to_owned();
    values.map(text).collect()
}

#[test]
fn configured_headers_are_sent_except_those_of_the_connection() {
    let headers = compiled(&[
        ("X-One", &["1", "2"]),
        ("Host", &["elsewhere"]),
        ("Content-Length", &["7"]),
        ("Transfer-Encoding", &["chunked"]),
        ("User-Agent", &["mine"]),
    ]);
    assert_eq!(values(&headers, "x-one"), ["1", "2"]);
    assert_eq!(values(&headers, "user-agent"), ["mine"]);
    assert_eq!(headers.len(), 3, "{headers:?}");
}

#[test]
fn an_invalid_header_is_reported_by_its_name() {
    let wrong = |name: &str, value: &str| {
        let configured = configured(&[(name, &[value])]);
        compile(&configured)
            .map_err(|(name, reason)| (name.to_owned(), reason))
            .unwrap_err()
    };
    assert_eq!(
        wrong("A B", "x"),
        ("A B".to_owned(), "not the name of a header")
    );
    let (name, reason) = wrong("Authorization", "Bearer s3cret\n");
    assert_eq!(name, "Authorization");
    assert!(!reason.contains("s3cret"));
}

#[test]
fn compiled_headers_print_no_values() {
    let printed = format!("{:?}", compiled(&[("X-Token", &["s3cret"])]));
    assert!(!printed.contains("s3cret"), "{printed}");
}
