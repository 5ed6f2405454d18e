//! `index.json`: the manifests of a layout, and the annotations that name them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use roadstead_oci::{
    Algorithm, Descriptor, Digest, Manifest, ManifestError, MediaType, Name, split_host,
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::Extent;
use crate::error::{ArchiveError, refuse};
use crate::image::Root;

pub(super) const INDEX: &str = "index.json";

/// Bytes: about 400,000 entries.
const INDEX_LIMIT: usize = 128 << 20;

#[derive(Debug, Deserialize)]
pub(crate) struct IndexEntry {
    #[serde(default, rename = "mediaType")]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) annotations: Option<EntryNames>,
}

/// Other annotations are not kept.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct EntryNames {
    /// A tag, or a full reference.
    #[serde(rename = "org.opencontainers.image.ref.name")]
    pub(crate) reference: Option<String>,
    /// The full reference, from docker, `BuildKit` and containerd.
    #[serde(rename = "io.containerd.image.name")]
    pub(crate) image: Option<String>,
    /// Ours. Referrers have no other name, and a repository may begin like a host.
    #[serde(rename = "roadstead.repository")]
    pub(crate) repository: Option<String>,
    /// Ours: the entry only helps other tools to find this manifest.
    #[serde(rename = "roadstead.substitutes")]
    pub(super) substitutes: Option<String>,
    /// From `cosign save`: whether this is the image, its signatures or its attestations.
    pub(crate) kind: Option<String>,
    /// The repository from which containerd has pulled the image. Docker gives no other name to an image saved by digest.
    #[serde(flatten, deserialize_with = "only_source")]
    pub(crate) source: Option<String>,
}

fn only_source<'de, D: Deserializer<'de>>(others: D) -> Result<Option<String>, D::Error> {
    let others = BTreeMap::<String, Value>::deserialize(others)?;
    let sources = others
        .iter()
        .filter(|it| it.0.starts_with("containerd.io/distribution.source."));
    let sources: BTreeSet<&str> = sources
        .filter_map(|it| it.1.as_str())
        .flat_map(|it| it.split(','))
        .collect();
    Ok(sources
        .first()
        .filter(|_| sources.len() == 1)
        .map(|it| (*it).to_owned()))
}

/// The annotations of the index itself.
#[derive(Debug, Serialize, Deserialize)]
struct IndexNotes {
    /// Ours: the digests of the platforms that were left out, with commas between them.
    #[serde(rename = "roadstead.absent")]
    absent: Option<String>,
}

/// The entries, and the platforms that were left out.
pub(super) fn read(
    file: &Extent,
) -> Result<(Vec<IndexEntry>, Option<BTreeSet<Digest>>), ArchiveError> {
    #[derive(Deserialize)]
    struct Index {
        /// Go writes `null` for an empty list.
        manifests: Option<Vec<IndexEntry>>,
        annotations: Option<IndexNotes>,
    }
    match serde_json::from_slice::<Index>(&file.whole(INDEX_LIMIT)?) {
        Ok(index) => {
            let mut entries = index.manifests.unwrap_or_default();
            entries.retain(|it| {
                it.annotations
                    .as_ref()
                    .is_none_or(|it| it.substitutes.is_none())
            });
            let absent = index.annotations.and_then(|it| it.absent);
            Ok((
                entries,
                absent.map(|it| it.split(',').flat_map(str::parse).collect()),
            ))
        }
        Err(error) => refuse(format!(
            "{INDEX} is not an image index ({error}); copy or export the layout again"
        )),
    }
}

pub(crate) fn without_host(name: &str) -> &str {
    split_host(name).map_or(name, |(_host, rest)| rest)
}

/// The index of an export.
#[derive(Debug, Default)]
pub(crate) struct NewIndex {
    /// The names are plain tags, which every tool can address.
    is_one_repository: bool,
    /// The registry's address for clients, if it is configured.
    host: Option<String>,
    known: HashSet<(Name, Root)>,
    entries: Vec<Descriptor>,
}

impl NewIndex {
    pub(crate) fn new(is_one_repository: bool, url: Option<&str>) -> Self {
        Self {
            is_one_repository,
            host: url.and_then(|it| it.split('/').nth(2)).map(str::to_owned),
            ..Self::default()
        }
    }

    /// The name for container engines, which find an image only under a name with a host. They add Docker Hub's to others.
    pub(crate) fn full_name(&self, repository: &Name, root: &Root) -> String {
        let name = root.name_in(repository);
        match &self.host {
            Some(host) => format!("{host}/{name}"),
            None if without_host(&name) != name => name,
            None if name.contains('/') => format!("docker.io/{name}"),
            None => format!("docker.io/library/{name}"),
        }
    }

    /// Returns a further blob, if the entry needs one. An attachment gets no name for container engines.
    pub(crate) fn add(
        &mut self,
        repository: &Name,
        root: &Root,
        bytes: &[u8],
        is_attachment: bool,
    ) -> Result<Option<(Digest, Vec<u8>)>, ManifestError> {
        if !self.known.insert((repository.clone(), root.clone())) {
            return Ok(None);
        }
        let manifest = Manifest::parse(bytes, None)?;
        let mut entry = manifest.as_referrer(root.digest.clone(), bytes.len() as u64);
        let mut names =
            BTreeMap::from([("roadstead.repository".to_owned(), repository.to_string())]);
        if let Some(tag) = &root.tag {
            let name = if self.is_one_repository {
                tag.to_string()
            } else {
                root.name_in(repository)
            };
            names.insert("org.opencontainers.image.ref.name".to_owned(), name);
        }
        if !is_attachment {
            names.insert(
                "io.containerd.image.name".to_owned(),
                self.full_name(repository, root),
            );
        }
        entry.annotations = Some(names.clone());
        self.entries.push(entry.clone());
        // Many releases of skopeo skip entries with Docker's media types. They get an OCI index with the same content,
        // between two copies of the entry: other tools take the first or the last one of a name.
        let manifests = match manifest.media_type {
            MediaType::DockerManifest if root.tag.is_some() => {
                json!([manifest.as_referrer(root.digest.clone(), entry.size)])
            }
            MediaType::DockerList if root.tag.is_some() => {
                serde_json::from_slice::<Value>(bytes)?["manifests"].take()
            }
            _ => return Ok(None),
        };
        let media_type = MediaType::OciIndex.as_str();
        let index = json!({"manifests": manifests, "mediaType": media_type, "schemaVersion": 2})
            .to_string();
        let digest = Digest::of(Algorithm::CANONICAL, index.as_bytes());
        names.insert("roadstead.substitutes".to_owned(), root.digest.to_string());
        self.entries.push(Descriptor {
            media_type: media_type.to_owned(),
            digest: digest.clone(),
            size: index.len() as u64,
            annotations: Some(names),
            artifact_type: None,
            ..entry.clone()
        });
        self.entries.push(entry);
        Ok(Some((digest, index.into_bytes())))
    }

    pub(crate) fn encode(&self, absent: &BTreeSet<Digest>) -> Result<Vec<u8>, ArchiveError> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Index<'a> {
            schema_version: u8,
            media_type: &'a str,
            manifests: &'a [Descriptor],
            annotations: IndexNotes,
        }
        let absent = absent
            .iter()
            .map(Digest::as_str)
            .collect::<Vec<_>>()
            .join(",");
        let index = Index {
            schema_version: 2,
            media_type: MediaType::OciIndex.as_str(),
            manifests: &self.entries,
            annotations: IndexNotes {
                absent: Some(absent),
            },
        };
        match serde_json::to_vec(&index) {
            Ok(bytes) if bytes.len() <= INDEX_LIMIT => Ok(bytes),
            _ => refuse(
                "the index would be too large for an import; export fewer repositories at a time",
            ),
        }
    }
}
