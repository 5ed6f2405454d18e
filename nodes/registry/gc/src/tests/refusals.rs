//! Unreadable content: entries that end a collection with an error and without a removal, and entries that keep all
//! content of their repository.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::{CollectError, CollectOptions, HoldPeriods, MirrorScope};
use roadstead_storage_driver::{FilesystemDriver, layout};

use crate::*;

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const UNTAGGED: CollectOptions = CollectOptions {
    dry_run: false,
    delete_untagged: true,
};

fn digest_path(digest: &Digest) -> String {
    format!("{}/{}", digest.algorithm(), digest.hex())
}

/// A store on the disk, with content as other registries wrote it.
struct Store {
    root: tempfile::TempDir,
}

fn digest_of(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

impl Store {
    /// With an image, and with an unreferenced blob, which a successful collection removes.
    fn new() -> Self {
        let store = Self {
            root: tempfile::tempdir().unwrap(),
        };
        store.image("right", Some("t"), "right");
        store.blob("orphan");
        store
    }

    fn at(&self, path: &str) -> PathBuf {
        self.root.path().join("docker/registry/v2").join(path)
    }

    fn write(&self, path: &str, content: &str) {
        let path = self.at(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn data(digest: &Digest) -> String {
        layout::blob_data(digest)
            .relative()
            .trim_start_matches("docker/registry/v2/")
            .to_owned()
    }

    fn blob(&self, content: &str) -> Digest {
        let digest = digest_of(content);
        self.write(&Self::data(&digest), content);
        digest
    }

    fn layer(&self, repository: &str, content: &str) -> Digest {
        let digest = self.blob(content);
        let link = format!(
            "repositories/{repository}/_layers/{}/link",
            digest_path(&digest)
        );
        self.write(&link, &digest.to_string());
        digest
    }

    fn manifest(&self, repository: &str, tag: Option<&str>, json: &str) -> Digest {
        let digest = self.blob(json);
        let manifests = format!("repositories/{repository}/_manifests");
        let revision = format!("{manifests}/revisions/{}/link", digest_path(&digest));
        self.write(&revision, &digest.to_string());
        if let Some(tag) = tag {
            let tag = format!("{manifests}/tags/{tag}");
            self.write(&format!("{tag}/current/link"), &digest.to_string());
            self.write(
                &format!("{tag}/index/{}/link", digest_path(&digest)),
                &digest.to_string(),
            );
        }
        digest
    }

    /// An image with one layer of this content.
    fn image(&self, repository: &str, tag: Option<&str>, content: &str) -> Digest {
        let config = self.layer(repository, "{}");
        let layer = self.layer(repository, content);
        let json = format!(
            r#"{{"schemaVersion":2,"mediaType":"{IMAGE}","config":{{"digest":"{config}","size":2}},
                "layers":[{{"digest":"{layer}","size":-1}}]}}"#
        );
        self.manifest(repository, tag, &json)
    }

    fn index_of(&self, repository: &str, tag: &str, child: &Digest) -> Digest {
        let json = format!(
            r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"{IMAGE}","digest":"{child}","size":1}}]}}"#
        );
        self.manifest(repository, Some(tag), &json)
    }

    fn has(&self, content: &str) -> bool {
        self.at(&Self::data(&digest_of(content))).is_file()
    }

    fn files(&self) -> Vec<PathBuf> {
        let (mut files, mut waiting) = (Vec::new(), vec![self.at("")]);
        while let Some(directory) = waiting.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let entry = entry.unwrap();
                if entry.file_type().unwrap().is_dir() {
                    waiting.push(entry.path());
                }
                files.push(entry.path());
            }
        }
        files.sort();
        files
    }

    async fn collect(&self, options: CollectOptions) -> Result<CollectSummary, CollectError> {
        let driver = FilesystemDriver::open(self.root.path()).unwrap();
        collect(
            &driver,
            options,
            &MirrorScope::None,
            HoldPeriods::default(),
            &[],
            None,
            &mut |_| {},
        )
        .await
    }

    /// Expects an error that contains these texts, and no removal.
    async fn refuses(&self, options: CollectOptions, said: &[&str]) {
        let before = self.files();
        let message = self.collect(options).await.unwrap_err().to_string();
        for said in said.iter().chain(&["nothing was removed"]) {
            assert!(message.contains(said), "{said}: {message}");
        }
        assert_eq!(self.files(), before);
    }

    /// Expects the removal of the unreferenced blob alone.
    async fn collects(&self, options: CollectOptions) {
        let mut before = self.files();
        let collected = self.collect(options).await.unwrap();
        assert_eq!((collected.blobs, collected.manifests), (1, 0));
        assert!(!self.has("orphan"));
        let gone = self.at(&Self::data(&digest_of("orphan")));
        before.retain(|path| *path != gone && Some(path.as_path()) != gone.parent());
        assert_eq!(self.files(), before);
    }
}

const BOTH: [CollectOptions; 2] = [
    CollectOptions {
        dry_run: false,
        delete_untagged: false,
    },
    UNTAGGED,
];

#[tokio::test]
async fn repositories_with_invalid_names_stay() {
    let long = format!("{}/{}", "a".repeat(200), "b".repeat(100));
    for name in ["Foo/bar", "MyCompany.com/app", "UP/a/b", "a..b", &long] {
        for options in BOTH {
            let store = Store::new();
            store.image(name, Some("t"), name);
            store.collects(options).await;
        }
    }
}

#[tokio::test]
async fn directories_with_unknown_names_end_the_collection() {
    for options in BOTH {
        for name in ["q (copy)", "example.com:5000", "q\u{1b}"] {
            let store = Store::new();
            store.image(&format!("{name}/bar"), Some("t"), "strange");
            let path = format!("repositories/{}", name.escape_debug());
            store.refuses(options, &[&path]).await;
        }
        let store = Store::new();
        store.image("q", Some("t"), "not UTF-8");
        let name = std::ffi::OsStr::from_bytes(b"q\xff");
        fs::rename(
            store.at("repositories/q"),
            store.at("repositories").join(name),
        )
        .unwrap();
        store.refuses(options, &["repositories/q\u{fffd}"]).await;
    }
}

#[tokio::test]
async fn files_among_directories_and_lost_and_found_are_ignored() {
    let store = Store::new();
    for path in [
        "repositories/.DS_Store",
        "repositories/right/_manifests/tags/.DS_Store",
        "repositories/right/_manifests/revisions/sha256/.DS_Store",
        "blobs/sha256/.DS_Store",
        "blobs/lost+found/#1",
        "blobs/sha256/zz/strange/data",
        "repositories/lost+found/#1",
    ] {
        store.write(path, "");
    }
    store.collects(UNTAGGED).await;
}

#[tokio::test]
async fn symbolic_links_without_a_target_end_the_collection() {
    for path in [
        "repositories/elsewhere",
        "repositories/x/_manifests",
        "repositories/right/_manifests/revisions/sha512",
    ] {
        let store = Store::new();
        let link = store.at(path);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink("/nonexistent", link).unwrap();
        store.refuses(UNTAGGED, &[path]).await;
    }
}

/// A store with a repository whose layer and untagged manifest would go if all of it were readable.
fn with_garbage() -> (Store, Digest) {
    let store = Store::new();
    let digest = store.image("r", Some("t"), "r");
    store.layer("r", "unnamed");
    store.image("r", None, "untagged");
    (store, digest)
}

#[tokio::test]
async fn torn_links_of_manifests_keep_their_repository() {
    for options in BOTH {
        for torn in ["", "sha256:12", "\u{0}"] {
            let (store, digest) = with_garbage();
            let link = format!(
                "repositories/r/_manifests/revisions/{}/link",
                digest_path(&digest)
            );
            store.write(&link, torn);
            store.collects(options).await;
            store.blob("orphan");
            fs::remove_file(store.at(&link)).unwrap();
            fs::create_dir(store.at(&link)).unwrap();
            store.collects(options).await;
        }
    }
}

#[tokio::test]
async fn torn_tags_keep_untagged_manifests() {
    let (store, digest) = with_garbage();
    let link = "repositories/r/_manifests/tags/t/current/link";
    for torn in ["", &digest.to_string().split_off(40)] {
        store.write(link, torn);
        store.collects(UNTAGGED).await;
        store.blob("orphan");
    }
    let collected = store.collect(CollectOptions::default()).await.unwrap();
    assert_eq!((collected.blobs, collected.manifests), (2, 0));
    assert!(!store.has("unnamed"));
}

#[tokio::test]
async fn tags_with_invalid_names_keep_their_manifest() {
    let store = Store::new();
    store.image("r", Some("-copy"), "r");
    store.collects(UNTAGGED).await;
    store.blob("orphan");
    store.image("r", Some("t (copy)"), "other");
    store.collects(UNTAGGED).await;
    store.blob("orphan");
    symlink(
        "/nonexistent",
        store.at("repositories/r/_manifests/tags/elsewhere"),
    )
    .unwrap();
    store.image("r", None, "untagged");
    store.collects(UNTAGGED).await;
}

#[tokio::test]
async fn a_tag_without_a_link_is_ignored() {
    let store = Store::new();
    fs::create_dir_all(store.at("repositories/right/_manifests/tags/begun/index")).unwrap();
    store.collects(UNTAGGED).await;
}

#[tokio::test]
async fn a_torn_link_to_a_layer_keeps_the_blob_of_its_name() {
    let store = Store::new();
    let layer = digest_of("right");
    let link = format!("repositories/right/_layers/{}/link", digest_path(&layer));
    store.write(&link, "");
    store.collects(UNTAGGED).await;
    store.blob("orphan");
    fs::remove_file(store.at(&Store::data(&layer))).unwrap();
    store.refuses(UNTAGGED, &[&link]).await;
}

#[tokio::test]
async fn manifests_without_their_content_keep_their_repository() {
    for options in BOTH {
        let (store, digest) = with_garbage();
        let data = store.at(&Store::data(&digest));
        fs::remove_file(&data).unwrap();
        store.collects(options).await;
        store.blob("orphan");
        fs::create_dir(&data).unwrap();
        store.collects(options).await;
    }
}

#[tokio::test]
async fn damaged_manifests_keep_their_repository() {
    for options in BOTH {
        for torn in [
            "",
            "{\"schemaVer",
            r#"{"schemaVersion":2}"#,
            "\0\0\0\0",
            "[]",
            "\u{feff}{}",
        ] {
            let (store, digest) = with_garbage();
            store.write(&Store::data(&digest), torn);
            store.collects(options).await;
        }
    }
}

#[tokio::test]
async fn manifests_in_unknown_formats_keep_the_blobs_that_they_reference() {
    for options in BOTH {
        let store = Store::new();
        let named = ["one", "two", "three"].map(|content| store.layer("r", content));
        let [one, two, three] = &named;
        let forms = [
            format!(r#"{{"mediaType":"application/x","blobs":[{{"digest":"{one}"}}]}}"#),
            format!("\u{feff}{{\"layers\":[\"{two}\"]}}"),
            format!("layers:\n- {three}\n"),
        ];
        for (tag, form) in ["a", "b", "c"].into_iter().zip(&forms) {
            store.manifest("r", Some(tag), form);
        }
        store.collects(options).await;
        store.layer("r", "unnamed");
        let collected = store.collect(options).await.unwrap();
        assert_eq!((collected.blobs, collected.layer_links), (1, 1));
    }
}

/// The CNCF registry accepts such digests, and stores the content under another one.
#[tokio::test]
async fn layers_with_digests_of_unsupported_algorithms_stay() {
    let store = Store::new();
    let (config, content) = (store.layer("r", "{}"), store.blob("content"));
    let other = format!("sha384:{}", "0".repeat(96));
    let link = format!("repositories/r/_layers/{}/link", other.replace(':', "/"));
    store.write(&link, &content.to_string());
    let json = format!(
        r#"{{"schemaVersion":2,"config":{{"digest":"{config}"}},"layers":[{{"digest":"{other}"}}]}}"#
    );
    store.manifest("r", Some("t"), &json);
    store.collects(UNTAGGED).await;
}

#[tokio::test]
async fn a_store_with_a_missing_half_is_refused() {
    for half in ["blobs", "repositories"] {
        for options in BOTH {
            let store = Store::new();
            fs::rename(store.at(half), store.root.path().join("unmounted")).unwrap();
            store.refuses(options, &[]).await;
            fs::create_dir(store.at(half)).unwrap();
            store.refuses(options, &[]).await;
        }
    }
    let store = Store::new();
    fs::remove_dir_all(store.at("repositories")).unwrap();
    fs::remove_dir_all(store.at("blobs")).unwrap();
    store
        .refuses(UNTAGGED, &["repositories: no such directory"])
        .await;
}

#[tokio::test]
async fn layer_links_stay_without_any_blobs() {
    let store = Store::new();
    fs::remove_dir_all(store.at("repositories")).unwrap();
    store.layer("x", "alone");
    fs::create_dir_all(store.at("repositories/x/_manifests")).unwrap();
    fs::remove_dir_all(store.at("blobs")).unwrap();
    store.refuses(UNTAGGED, &["v2/blobs"]).await;
}

#[tokio::test]
async fn keys_in_any_case_and_repeated_keys_count() {
    let store = Store::new();
    let (config, one, two) = (
        store.layer("r", "config"),
        store.layer("r", "one"),
        store.layer("r", "two"),
    );
    let json = format!(
        r#"{{"schemaVersion":2,"mediaType":"{IMAGE}","Config":{{"digest":"{config}","size":-1}},
            "Layers":[{{"Digest":"{one}"}}],"Layers":[{{"digest":"{two}"}}]}}"#
    );
    store.manifest("r", Some("t"), &json);
    store.collects(UNTAGGED).await;
}

#[tokio::test]
async fn child_manifests_in_another_repository_stay() {
    // In either order of the repositories.
    for (has, names) in [("a", "z"), ("z", "a")] {
        let store = Store::new();
        let child = store.image(has, None, "child");
        let inner = store.index_of("between", "deleted", &child);
        fs::remove_dir_all(store.at("repositories/between/_manifests/tags")).unwrap();
        store.index_of(names, "t", &inner);
        store.collects(UNTAGGED).await;
    }
}
