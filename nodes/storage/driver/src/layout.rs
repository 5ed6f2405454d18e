//! The CNCF registry's storage layout, as paths.
//!
//! ```text
//! /docker/registry/v2/
//!     blobs/<algorithm>/<first two hex digits>/<hex>/data
//!     repositories/<name>/
//!         _layers/<algorithm>/<hex>/link                        the blob is in this repository
//!         _manifests/revisions/<algorithm>/<hex>/link           the manifest is in this repository
//!         _manifests/tags/<tag>/current/link                    what the tag points to
//!         _manifests/tags/<tag>/index/<algorithm>/<hex>/link    what the tag ever pointed to
//! /roadstead/                                                   Roadstead's own, which that registry never reads: see `own`
//! ```
//! A link's content is the digest it stands for, without a newline. Blobs and manifests share the blob store. A
//! repository exists for the catalog when it has `_manifests`; names nest, and no component of a name starts with `_`.

pub mod own;

use roadstead_oci::{Digest, Name, Tag};

use crate::StorePath;

const BLOBS: &str = "/docker/registry/v2/blobs";
const REPOSITORIES: &str = "/docker/registry/v2/repositories";

/// The longest valid link: links hold a digest.
pub const LINK_LIMIT: usize = 256;

/// The digest that a link holds. `None` for other content, as left by the crash of a registry that writes in place.
pub fn link_target(content: &[u8]) -> Option<Digest> {
    std::str::from_utf8(content).ok()?.trim_end().parse().ok()
}

/// The content of a blob or a manifest.
pub fn blob_data(digest: &Digest) -> StorePath {
    let (algorithm, hex) = (digest.algorithm().as_str(), digest.hex());
    StorePath::of_parts(&[BLOBS, algorithm, hex.split_at(2).0, hex, "data"])
}

/// Whether a path, or the key of an object, is the content of a blob.
pub fn is_blob_data(key: &str) -> bool {
    let mut parts = key.rsplitn(5, '/');
    parts.next() == Some("data")
        && parts
            .nth(3)
            .is_some_and(|above| above.ends_with(BLOBS.trim_start_matches('/')))
}

/// The parent of all blobs: one directory per algorithm, and below each one per first two hex digits.
pub fn blobs() -> StorePath {
    StorePath::of_parts(&[BLOBS])
}

/// The directory of a blob, which has only its data.
pub fn blob(digest: &Digest) -> StorePath {
    let (algorithm, hex) = (digest.algorithm().as_str(), digest.hex());
    StorePath::of_parts(&[BLOBS, algorithm, hex.split_at(2).0, hex])
}

/// A file that does not exist, for tests of the storage. It lies among the images, which every login may read.
pub fn probe() -> StorePath {
    StorePath::of_parts(&["/docker/registry/v2/probe"])
}

pub fn repositories() -> StorePath {
    StorePath::of_parts(&[REPOSITORIES])
}

pub fn repository(name: &Name) -> StorePath {
    StorePath::of_parts(&[REPOSITORIES, name.as_str()])
}

/// The directory `_manifests`, which exists if the repository does.
pub fn manifests(name: &Name) -> StorePath {
    StorePath::of(format_args!("{}/_manifests", repository(name)))
}

/// The parent of the repository's layer links, one directory per algorithm.
pub fn layers(name: &Name) -> StorePath {
    StorePath::of(format_args!("{}/_layers", repository(name)))
}

fn by_digest(parent: &StorePath, digest: &Digest) -> StorePath {
    StorePath::of_parts(&[parent.as_str(), digest.algorithm().as_str(), digest.hex()])
}

fn digest_link(name: &str, parent: &str, digest: &Digest) -> StorePath {
    let (algorithm, hex) = (digest.algorithm().as_str(), digest.hex());
    StorePath::of_parts(&[REPOSITORIES, name, parent, algorithm, hex, "link"])
}

/// The directory of a layer link, which has only the link.
pub fn layer(name: &Name, digest: &Digest) -> StorePath {
    by_digest(&layers(name), digest)
}

pub fn layer_link(name: &Name, digest: &Digest) -> StorePath {
    digest_link(name.as_str(), "_layers", digest)
}

/// The parent of the repository's revisions, one directory per algorithm.
pub fn revisions(name: &Name) -> StorePath {
    StorePath::of(format_args!("{}/revisions", manifests(name)))
}

/// The link in the directory of a layer or a revision.
pub fn link_in(directory: &StorePath) -> StorePath {
    StorePath::of(format_args!("{directory}/link"))
}

/// The directory of a revision link, which holds it and, from old registries, signatures.
pub fn revision(name: &Name, digest: &Digest) -> StorePath {
    by_digest(&revisions(name), digest)
}

pub fn revision_link(name: &Name, digest: &Digest) -> StorePath {
    digest_link(name.as_str(), "_manifests/revisions", digest)
}

pub fn tags(name: &Name) -> StorePath {
    StorePath::of(format_args!("{}/tags", manifests(name)))
}

pub fn tag(name: &Name, tag: &Tag) -> StorePath {
    StorePath::of(format_args!("{}/{tag}", tags(name)))
}

/// The parent of links to all manifests that the tag ever pointed to.
pub fn tag_indexes(name: &Name, tag: &Tag) -> StorePath {
    StorePath::of(format_args!("{}/{tag}/{INDEXES}", tags(name)))
}

/// The link to a tag's manifest. A directory without it is not a tag.
pub const CURRENT_LINK: &str = "current/link";

/// The directory in a tag's that lists all manifests it ever pointed to.
pub const INDEXES: &str = "index";

pub fn tag_current(name: &Name, tag: &Tag) -> StorePath {
    let (name, tag) = (name.as_str(), tag.as_str());
    StorePath::of_parts(&[REPOSITORIES, name, "_manifests/tags", tag, CURRENT_LINK])
}

pub fn tag_index(name: &Name, tag: &Tag, digest: &Digest) -> StorePath {
    link_in(&by_digest(&tag_indexes(name, tag), digest))
}

/// What the path of a file in a repository stands for. Its names need not be valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkPath<'a> {
    Layer,
    Manifest {
        repository: &'a str,
        algorithm: &'a str,
        hex: &'a str,
    },
    Tag {
        repository: &'a str,
        tag: &'a str,
    },
    /// Such as a former image of a tag.
    Other,
}

impl<'a> LinkPath<'a> {
    /// `None` outside of the repositories.
    pub fn of(path: &'a StorePath) -> Option<Self> {
        let below = path
            .as_str()
            .strip_prefix(REPOSITORIES)?
            .strip_prefix('/')?;
        let (repository, rest) = below.split_once("/_")?;
        Some(match rest.split('/').collect::<Vec<_>>()[..] {
            ["layers", ..] => Self::Layer,
            ["manifests", "revisions", algorithm, hex, "link"] => Self::Manifest {
                repository,
                algorithm,
                hex,
            },
            ["manifests", "tags", tag, "current", "link"] => Self::Tag { repository, tag },
            _ => Self::Other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use roadstead_oci::Algorithm;

    #[test]
    fn paths_match_the_reference() {
        let digest = Digest::of(Algorithm::Sha256, b"");
        let hex = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let (name, latest): (Name, Tag) = ("a/b".parse().unwrap(), "latest".parse().unwrap());
        let root = "/docker/registry/v2";
        let cases = [
            (
                blob_data(&digest),
                format!("{root}/blobs/sha256/e3/{hex}/data"),
            ),
            (
                layer_link(&name, &digest),
                format!("{root}/repositories/a/b/_layers/sha256/{hex}/link"),
            ),
            (
                revision_link(&name, &digest),
                format!("{root}/repositories/a/b/_manifests/revisions/sha256/{hex}/link"),
            ),
            (
                tag_current(&name, &latest),
                format!("{root}/repositories/a/b/_manifests/tags/latest/current/link"),
            ),
            (
                tag_index(&name, &latest, &digest),
                format!("{root}/repositories/a/b/_manifests/tags/latest/index/sha256/{hex}/link"),
            ),
        ];
        for (path, expected) in cases {
            assert_eq!(path.as_str(), expected);
        }
    }
}
