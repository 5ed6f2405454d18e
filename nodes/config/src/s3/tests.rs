//! `storage.s3`, key by key.

use super::{S3Encryption, S3Parts, S3Settings, S3Variants};
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::{Config, SettingReader, node};

/// The settings, and the mistakes.
fn read(name: &str, yaml: &str) -> (Option<S3Settings>, Vec<String>) {
    let text = format!("storage: {{{name}: {{{yaml}}}}}");
    let tree = node::parse(&text, &ValueOrigin::Line).unwrap().root;
    let mut findings = Findings::default();
    let mut root = SettingReader::new(&tree, &mut findings);
    let s3 = S3Settings::read(&mut root.below(&format!("storage.{name}")));
    (
        s3,
        findings.mistakes.iter().map(ToString::to_string).collect(),
    )
}

fn mistakes(yaml: &str) -> Vec<String> {
    read("s3", &format!("bucket: b, region: r, {yaml}")).1
}

#[test]
fn defaults_equal_those_of_the_cncf_registry() {
    for name in ["s3", "s3aws"] {
        let (s3, mistakes) = read(name, "bucket: b, region: r");
        assert_eq!(mistakes, Vec::<String>::new());
        let expected = S3Settings {
            bucket: "b".to_owned(),
            region: Some("r".to_owned()),
            endpoint: None,
            force_path_style: false,
            root: String::new(),
            credentials: None,
            skip_verify: false,
            encryption: S3Encryption::None,
            storage_class: Some("STANDARD".to_owned()),
            object_acl: "private".to_owned(),
            parts: S3Parts {
                chunk: 10 << 20,
                copy_chunk: 32 << 20,
                copy_concurrency: 100,
                copy_threshold: 32 << 20,
            },
            variants: S3Variants::default(),
            redirect_endpoint: None,
            user_agent: None,
        };
        assert_eq!(s3, Some(expected));
    }
}

#[test]
fn bucket_and_region_are_required() {
    let expected = [
        "storage.s3.bucket (line 1): is missing; write the name of a bucket that exists",
        "storage.s3.region (line 1): is missing; write it, or regionendpoint for a store that is not Amazon's",
    ];
    assert_eq!(read("s3", ""), (None, expected.map(str::to_owned).to_vec()));
    let (s3, mistakes) = read("s3", "bucket: b, regionendpoint: objects.example:9000");
    assert_eq!(mistakes, Vec::<String>::new());
    assert_eq!(
        s3.unwrap().endpoint.as_deref(),
        Some("https://objects.example:9000")
    );
}

#[test]
fn sizes_have_bounds() {
    for (yaml, bounds) in [
        ("chunksize: 5242879", "must be from 5242880 to 5368709120"),
        (
            "chunksize: 5368709121",
            "must be from 5242880 to 5368709120",
        ),
        (
            "multipartcopychunksize: 1",
            "must be from 5242880 to 5368709120",
        ),
        (
            "multipartcopymaxconcurrency: 0",
            "must be from 1 to 4294967295",
        ),
        (
            "multipartcopythresholdsize: 5368709121",
            "must be from 0 to 5368709120",
        ),
        ("chunksize: -1", "must not be negative"),
        ("chunksize: 10M", "is not a whole number"),
    ] {
        assert!(mistakes(yaml)[0].ends_with(bounds), "{yaml}");
    }
    assert_eq!(
        mistakes("chunksize: '5242880', multipartcopythresholdsize: 0"),
        Vec::<String>::new()
    );
}

#[test]
fn unknown_words_are_mistakes() {
    for (yaml, key) in [
        ("storageclass: GLACIER", "storage.s3.storageclass"),
        ("objectacl: publik-read", "storage.s3.objectacl"),
        ("secure: maybe", "storage.s3.secure"),
        ("redirectendpoint: a.example", "storage.s3.redirectendpoint"),
        (
            "redirectendpoint: 'https://a.example/path'",
            "storage.s3.redirectendpoint",
        ),
    ] {
        assert!(
            mistakes(yaml)[0].starts_with(&format!("{key} (line 1): ")),
            "{yaml}"
        );
    }
    let class = |yaml: &str| {
        read("s3", &format!("bucket: b, region: r, {yaml}"))
            .0
            .unwrap()
            .storage_class
    };
    assert_eq!(class("storageclass: none"), None);
    assert_eq!(
        class("storageclass: glacier_ir").as_deref(),
        Some("GLACIER_IR")
    );
}

#[test]
fn amazons_directory_buckets_are_refused() {
    const CLASS: &str = "storageclass: express_onezone";
    let at = |host: &str| format!("bucket: b, regionendpoint: {host}, {CLASS}");
    for (yaml, key) in [
        ("bucket: b--use1-az4--x-s3, region: r".to_owned(), "bucket"),
        (format!("bucket: b, region: r, {CLASS}"), "storageclass"),
        (
            at("s3express-use1-az4.us-east-1.amazonaws.com"),
            "storageclass",
        ),
    ] {
        let mistake = read("s3", &yaml).1.concat();
        assert!(
            mistake.starts_with(&format!("storage.s3.{key} ")),
            "{mistake}"
        );
        assert!(mistake.contains("directory bucket"), "{mistake}");
    }
    assert_eq!(read("s3", &at("s3.waw.io.cloud.ovh.net")).1, [""; 0]);
}

#[test]
fn booleans_of_go_are_accepted() {
    let (s3, mistakes) = read(
        "s3",
        "bucket: b, regionendpoint: a.amazonaws.com, forcepathstyle: '1', secure: f, v4auth: 'TRUE'",
    );
    assert_eq!(mistakes, Vec::<String>::new());
    let s3 = s3.unwrap();
    assert!(s3.force_path_style);
    assert_eq!(s3.endpoint.as_deref(), Some("http://a.amazonaws.com"));
}

#[test]
fn an_endpoint_becomes_a_url_and_sets_the_addressing_style() {
    for (yaml, url, in_the_path) in [
        ("regionendpoint: minio:9000", "https://minio:9000", true),
        (
            "regionendpoint: 'minio:9000', secure: false",
            "http://minio:9000",
            true,
        ),
        (
            "regionendpoint: 'http://minio:9000/', secure: true",
            "http://minio:9000",
            true,
        ),
        (
            "regionendpoint: 'https://objects.example/s3', forcepathstyle: false",
            "https://objects.example/s3",
            false,
        ),
        (
            "regionendpoint: s3.eu-west-1.amazonaws.com",
            "https://s3.eu-west-1.amazonaws.com",
            false,
        ),
        (
            "regionendpoint: 'https://oss-cn-beijing.aliyuncs.com:443'",
            "https://oss-cn-beijing.aliyuncs.com:443",
            false,
        ),
    ] {
        let (s3, mistakes) = read("s3", &format!("bucket: b, {yaml}"));
        assert_eq!(mistakes, Vec::<String>::new(), "{yaml}");
        let s3 = s3.unwrap();
        assert_eq!(s3.endpoint.as_deref(), Some(url), "{yaml}");
        assert_eq!(s3.force_path_style, in_the_path, "{yaml}");
    }
    for wrong in [
        "ftp://a",
        "'a b'",
        "'http://'",
        "':80'",
        "'https://a/?sig=hunter2'",
    ] {
        let reported = mistakes(&format!("regionendpoint: {wrong}"));
        assert!(
            reported[0].starts_with("storage.s3.regionendpoint (line 1): ")
                && !reported[0].contains("hunter2"),
            "{reported:?}"
        );
    }
}

#[test]
fn v4auth_false_causes_a_warning() {
    let text = "version: 0.1\nstorage: {s3: {bucket: b, region: r, v4auth: 'false'}}\n";
    let reported = Config::load(text, []).unwrap().warnings[0].to_string();
    assert!(
        reported.starts_with("storage.s3.v4auth (line 2): has no effect: requests are always"),
        "{reported}"
    );
}

#[test]
fn a_user_name_needs_a_password() {
    for (yaml, missing) in [
        ("accesskey: a", "secretkey"),
        ("secretkey: hunter2", "accesskey"),
        ("sessiontoken: hunter2", "accesskey"),
    ] {
        let reported = mistakes(yaml);
        assert!(
            reported[0].starts_with(&format!("storage.s3.{missing} (line 1): is missing")),
            "{reported:?}"
        );
        assert!(!reported.concat().contains("hunter2"));
    }
}

#[test]
fn a_key_id_without_encryption_is_a_mistake() {
    let reported = mistakes("keyid: k");
    assert!(
        reported[0].starts_with("storage.s3.keyid (line 1): has no effect without encrypt: true"),
        "{reported:?}"
    );
    let encryption = |yaml: &str| {
        read("s3", &format!("bucket: b, region: r, {yaml}"))
            .0
            .unwrap()
            .encryption
    };
    assert_eq!(encryption("encrypt: true"), S3Encryption::Aes256);
    assert_eq!(
        encryption("encrypt: true, keyid: k"),
        S3Encryption::Kms("k".to_owned())
    );
}

#[test]
fn variables_alone_configure_s3() {
    let variables = [
        ("REGISTRY_STORAGE", "s3"),
        ("REGISTRY_STORAGE_S3_BUCKET", "b"),
        ("REGISTRY_STORAGE_S3_REGION", "r"),
        ("REGISTRY_STORAGE_S3_CHUNKSIZE", "1"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let reported = Config::load("version: 0.1\nstorage: filesystem\n", variables).unwrap_err();
    let reported: Vec<&str> = reported
        .mistakes
        .iter()
        .map(|mistake| mistake.key.as_str())
        .collect();
    assert_eq!(reported, ["storage.s3.chunksize"]);
}
