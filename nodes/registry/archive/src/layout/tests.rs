//! Damaged and odd layouts.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

use roadstead_oci::Algorithm;
use serde_json::json;
use tar::{EntryType, Header};
use tempfile::tempdir;

use super::writer::LayoutWriter;
use super::*;

const NO_IMAGES: &[u8] = br#"{"schemaVersion":2,"manifests":[]}"#;

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, ArchiveError>, words: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

/// For a link, the bytes are its target.
fn tar_of(members: &[(&str, EntryType, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, kind, bytes) in members {
        let (mut header, mut content) = (Header::new_gnu(), *bytes);
        header.set_entry_type(*kind);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        if kind.is_symlink() || kind.is_hard_link() {
            header.set_link_name_literal(bytes).unwrap();
            content = b"";
        }
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

fn open_file(bytes: &[u8]) -> Result<Layout, ArchiveError> {
    let home = tempdir().unwrap();
    fs::write(home.path().join("file"), bytes).unwrap();
    Layout::open(&home.path().join("file"))
}

fn bytes_of(layout: &Layout, digest: &Digest) -> Option<Bytes> {
    Some(layout.blob(digest).unwrap()?.whole(1 << 20).unwrap())
}

#[test]
fn other_files_are_refused_with_a_remedy() {
    let home = tempdir().unwrap();
    let path = home.path();
    assert_refused(
        Layout::open(&path.join("absent")),
        "name a directory or a tar file",
    );
    assert_refused(Layout::open(path), "neither an OCI image layout");
    assert_refused(Layout::open(Path::new("-")), "save it as a file");
    assert_refused(open_file(b"BZh and more"), "bunzip2");
    for damaged in [&b"\x1f\x8b\x08 and more"[..], b"\x28\xb5\x2f\xfd and more"] {
        assert_refused(open_file(damaged), "could not decompress");
    }
    assert_refused(open_file(&[b'x'; 2000]), "not a tar file");
    assert_refused(open_file(b""), "neither an OCI image layout");
    let list = tar_of(&[(
        "manifest.json",
        EntryType::Regular,
        br#"{"schemaVersion":2}"#,
    )]);
    assert_refused(open_file(&list), "not that of docker save");
    for (name, content, words) in [
        (MARKER, r#"{"imageLayoutVersion":"2.0.0"}"#, "upgrade"),
        (MARKER, "", "oci-layout is damaged"),
        (MARKER, r#"{"imageLayoutVersion":"1.0.0"}"#, "interrupted"),
        ("manifest.json", "[]", "interrupted"),
        (
            INDEX,
            r#"{"manifests":[{"digest":"sha256:../../x"}]}"#,
            "not an image index",
        ),
        (INDEX, r#"{"manifests":["#, "not an image index"),
    ] {
        fs::write(path.join(name), content).unwrap();
        assert_refused(Layout::open(path), words);
    }
    fs::File::create(path.join(INDEX))
        .unwrap()
        .set_len(1 << 30)
        .unwrap();
    assert_refused(Layout::open(path), "is larger than");
}

#[test]
fn a_directory_is_not_left_by_links() {
    let home = tempdir().unwrap();
    let path = home.path().join("layout");
    fs::create_dir_all(path.join("blobs/sha256")).unwrap();
    fs::write(path.join(INDEX), NO_IMAGES).unwrap();
    fs::write(home.path().join("outside"), "outside").unwrap();
    fs::write(path.join("inside"), "inside").unwrap();
    let place = |bytes: &[u8]| path.join(blob_path(&digest(bytes)));
    symlink("../../../outside", place(b"outside")).unwrap();
    symlink("../../inside", place(b"inside")).unwrap();
    let _socket = UnixListener::bind(path.join("socket")).unwrap();
    symlink("../../socket", place(b"socket")).unwrap();
    let layout = Layout::open(&path).unwrap();
    assert_refused(layout.blob(&digest(b"outside")), "leads out of the layout");
    assert_refused(layout.blob(&digest(b"socket")), "not a regular file");
    assert_eq!(bytes_of(&layout, &digest(b"inside")).unwrap(), "inside");

    for config in ["../outside".into(), home.path().join("outside")] {
        fs::write(
            path.join("manifest.json"),
            json!([{"Config": config}]).to_string(),
        )
        .unwrap();
        assert_refused(Layout::open(&path), "leads out of the layout");
    }
}

#[test]
fn links_in_a_tar_file_stay_in_it() {
    let names = [b"a", b"b", b"c", b"d", b"e"].map(|it| blob_path(&digest(it)));
    let circle = format!("../../{}", names[4]);
    let layout = open_file(&tar_of(&[
        ("./index.json", EntryType::Regular, NO_IMAGES),
        ("../index.json", EntryType::Regular, b"ignored"),
        ("data", EntryType::Regular, b"bytes"),
        (&names[0], EntryType::Symlink, b"../../data"),
        (&names[1], EntryType::Link, b"./data"),
        (&names[2], EntryType::Symlink, b"../../../data"),
        (&names[3], EntryType::Symlink, b"/data"),
        (&names[4], EntryType::Symlink, circle.as_bytes()),
    ]))
    .unwrap();
    assert_eq!(bytes_of(&layout, &digest(b"a")).unwrap(), "bytes");
    assert_eq!(bytes_of(&layout, &digest(b"b")).unwrap(), "bytes");
    assert_refused(layout.blob(&digest(b"c")), "leads out of the layout");
    assert_refused(layout.blob(&digest(b"d")), "leads out of the layout");
    assert_refused(layout.blob(&digest(b"e")), "not a regular file");
}

#[test]
fn a_long_header_is_not_read_into_memory() {
    let name = vec![b'a'; 3 << 20];
    let members: [(&str, _, &[u8]); 2] = [
        ("././@LongLink", EntryType::GNULongName, &name),
        ("short", EntryType::Regular, b""),
    ];
    assert_refused(open_file(&tar_of(&members)), "a header is too long");
}

#[test]
fn a_tar_file_that_is_cut_off_anywhere_is_refused() {
    let whole = tar_of(&[
        ("blob", EntryType::Regular, &[7; 700]),
        (INDEX, EntryType::Regular, NO_IMAGES),
    ]);
    let end = 4 * 512 + NO_IMAGES.len();
    for length in (0..end).step_by(31) {
        assert!(open_file(&whole[..length]).is_err(), "{length}");
    }
    assert_refused(open_file(&whole[..600]), "cut off");
    open_file(&whole).unwrap();
}

#[test]
fn a_docker_archive_names_the_digests_of_its_files() {
    let (plain, packed): (&[u8], &[u8]) = (b"a layer", b"\x1f\x8b packed");
    let config = json!({"rootfs": {"diff_ids": [digest(plain), digest(b"unpacked")]}}).to_string();
    let name = format!("{}.json", digest(config.as_bytes()).hex());
    let open = |config: &[u8], layers: &[&str]| {
        let list = json!([{"Config": name, "RepoTags": null, "Layers": layers}]).to_string();
        open_file(&tar_of(&[
            ("manifest.json", EntryType::Regular, list.as_bytes()),
            (&name, EntryType::Regular, config),
            ("1/layer.tar", EntryType::Regular, b"damaged"),
            ("2.tar.gz", EntryType::Regular, packed),
        ]))
    };
    let layout = open(config.as_bytes(), &["1/layer.tar", "2.tar.gz"]).unwrap();
    let manifest = &layout.manifests.lock()[&layout.entries[0].digest];
    let manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap();
    assert_eq!(manifest["layers"][0]["digest"], json!(digest(plain)));
    assert_eq!(manifest["layers"][1]["digest"], json!(digest(packed)));
    assert_eq!(
        manifest["layers"][1]["mediaType"],
        "application/vnd.oci.image.layer.v1.tar+gzip"
    );
    assert_refused(open(b"{}", &[]), "is damaged");
    assert_refused(open(config.as_bytes(), &["1/layer.tar"]), "with 1 layers");
    assert_refused(
        open(config.as_bytes(), &["1/layer.tar", "3"]),
        "lacks \"3\"",
    );
}

#[test]
fn only_committed_blobs_are_written() {
    let home = tempdir().unwrap();
    let (kept, dropped) = (Digest::of(Algorithm::Sha512, b"kept"), digest(b"dropped"));
    for name in ["directory", "file.tar"] {
        let path = home.path().join(name);
        let mut writer = LayoutWriter::create(&path, false).unwrap();
        assert_refused(LayoutWriter::create(&path, false), "another export");
        writer
            .begin_blob(&dropped, 9000)
            .unwrap()
            .write(&[1; 5000])
            .unwrap();
        let mut file = writer.begin_blob(&kept, 4).unwrap();
        file.write(b"kept").unwrap();
        file.commit_blob(&kept).unwrap();
        assert!(Layout::open(&path).is_err());
        writer.finish(NO_IMAGES, b"[]").unwrap();
        let layout = Layout::open(&path).unwrap();
        assert_eq!(bytes_of(&layout, &kept).unwrap(), "kept");
        assert_eq!(bytes_of(&layout, &dropped), None);
        assert_refused(LayoutWriter::create(&path, false), "--overwrite");
    }
    assert_refused(LayoutWriter::create(home.path(), true), "has other files");
    assert_refused(
        LayoutWriter::create(&home.path().join("a.tar.gz"), true),
        "ends in .tar",
    );
}
