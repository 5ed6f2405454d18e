use proptest::prelude::*;

use super::*;
use crate::{Child, Manifest};

fn digests() -> [Digest; 3] {
    ["a", "b", "c"].map(|text| Digest::of(Algorithm::Sha256, text.as_bytes()))
}

fn of(json: &str) -> References {
    References::of(json.as_bytes())
}

#[test]
fn keys_match_in_any_case_and_duplicates_count() {
    let [a, b, c] = digests();
    let image = format!(
        r#"{{"SCHEMAVERSION":2,"Config":{{"Digest":"{a}","size":-1}},
            "Layers":[{{"digest":"{b}"}}],"layers":[{{"digeſt":"{c}"}}]}}"#
    );
    let found = of(&image);
    assert_eq!(found.blobs, [a, b, c]);
}

#[test]
fn subjects_are_separate_and_annotations_are_ignored() {
    let [a, b, c] = digests();
    let index = format!(
        r#"{{"schemaVersion":2,"Manifests":[{{"digest":"{a}","annotations":{{"digest":"{c}"}}}}],
            "Subject":{{"digest":"{b}"}},"annotations":{{"digest":"{c}"}}}}"#
    );
    let found = of(&index);
    assert_eq!((found.manifests, found.subjects), (vec![a], vec![b]));
    assert!(found.blobs.is_empty());
}

#[test]
fn the_config_is_no_layer_wherever_it_stands() {
    let [a, b, _] = digests();
    let image = format!(r#"{{"layers":[{{"digest":"{a}"}}],"config":{{"digest":"{b}"}}}}"#);
    assert_eq!(of(&image).layers(), [a]);
}

#[test]
fn unknown_fields_may_reference_blobs_at_any_depth() {
    let [a, b, c] = digests();
    let (open, close) = ("[".repeat(100_000), "]".repeat(100_000));
    let escaped = c.to_string().replace(':', r"\u003a");
    let odd = format!(
        r#"{{"schemaVersion":2,"config":{{"digest":"{a}"}},"deep":{open}"{b}"{close},"blobs":["{escaped}"]}}"#
    );
    assert_eq!(of(&odd).blobs, [a, b, c]);
}

#[test]
fn schema_1_references_its_layers() {
    let [a, _, _] = digests();
    let old = format!(
        r#"{{"schemaVersion":1,"name":"a","fsLayers":[{{"blobSum":"{a}"}}],"history":[{{"v1Compatibility":"x"}}]}}"#
    );
    assert_eq!(of(&old).blobs, [a]);
}

#[test]
fn damaged_manifests_keep_their_remaining_references() {
    let [a, b, _] = digests();
    let whole = format!(r#"{{"schemaVersion":2,"config":{{"digest":"{a}"}},"layers":["{b}"]}}"#);
    for length in 0..whole.len() {
        let found = References::of(&whole.as_bytes()[..length]);
        let has_first = length >= whole.find(&a.to_string()).unwrap() + a.to_string().len();
        assert_eq!(found.blobs.contains(&a), has_first, "{length}");
    }
    for other in [
        "null",
        "[]",
        "{}",
        r#"{"schemaVersion":2}"#,
        r#"{"schemaVersion":3,"config":{}}"#,
        r#"{"config":{}}"#,
        r#"{"schemaVersion":2,"layers":[],"mediaType":"text/plain"}"#,
    ] {
        assert_eq!(of(other), References::default(), "{other}");
    }
}

/// Plain JSON values, and ones that parsers treat differently.
fn value() -> impl Strategy<Value = Vec<u8>> {
    let [a, _, _] = digests();
    let odd = [
        r#"{"digest":""}"#.to_owned(),
        r#"{"digest":null,"Digest":7}"#.to_owned(),
        r#"{"digest":"sha384:00"}"#.to_owned(),
        format!(r#"{{"digest":"{a}","digest":"{a}"}}"#),
        r#""\ud800""#.to_owned(),
        r#"{"\udfff":1}"#.to_owned(),
        "1e999".to_owned(),
        "-1e-999".to_owned(),
        "123456789012345678901234567890".to_owned(),
        "\"\u{feff}\"".to_owned(),
        "text/plain".to_owned(),
        r#""text/plain""#.to_owned(),
        "null".to_owned(),
        "3".to_owned(),
    ];
    let bytes = prop::collection::vec(any::<u8>(), 0..8);
    let text = bytes.prop_map(|bytes| [b"\"", &bytes[..], b"\""].concat());
    let odd = prop::sample::select(odd.to_vec()).prop_map(String::into_bytes);
    let nested = (prop_oneof![odd, text], 0_usize..300, any::<bool>());
    nested.prop_map(|(value, depth, in_objects)| {
        let (open, close) = if in_objects {
            (r#"{"x":"#, "}")
        } else {
            ("[", "]")
        };
        let (open, close) = (open.repeat(depth), close.repeat(depth));
        [open.as_bytes(), &value, close.as_bytes()].concat()
    })
}

fn key() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec![
        "x",
        "",
        "MediaType",
        "mediaType",
        "SchemaVersion",
        "Config",
        "Layers",
        "blobs",
        "Subject",
        "Annotations",
        r"\ud800",
        r"\u0000",
        "digest",
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Garbage collection keeps all content that was verified during a push.
    #[test]
    fn all_references_of_an_accepted_manifest_are_found(
        members in prop::collection::vec((key(), value()), 0..4),
        is_index: bool,
    ) {
        let [a, b, c] = digests();
        let descriptor = |digest: &Digest| format!(r#"{{"digest":"{digest}","size":1}}"#);
        let (a, b, c) = (descriptor(&a), descriptor(&b), descriptor(&c));
        let content = if is_index {
            format!(r#""manifests":[{a},{b}]"#)
        } else {
            format!(r#""config":{a},"layers":[{b}]"#)
        };
        let mut json = format!(r#"{{"schemaVersion":2,{content},"subject":{c}"#).into_bytes();
        for (key, value) in members {
            json.extend_from_slice(format!(r#","{key}":"#).as_bytes());
            json.extend_from_slice(&value);
        }
        json.push(b'}');
        let found = References::of(&json);
        if let Ok(manifest) = Manifest::parse(&json, None) {
            for child in manifest.children() {
                let of_kind = match child {
                    Child::Manifest(_) => &found.manifests,
                    Child::Blob(_) | Child::Foreign(_) => &found.blobs,
                };
                prop_assert!(of_kind.contains(&child.descriptor().digest));
            }
            let subject = manifest.subject.map(|subject| subject.digest);
            prop_assert!(subject.is_none_or(|subject| found.subjects.contains(&subject)));
        }
    }
}
