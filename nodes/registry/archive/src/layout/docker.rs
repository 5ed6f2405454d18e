//! The archive of `docker save` before Docker 25, `crane pull` and skopeo's `docker-archive`.
//!
//! It lists a configuration and layers for each image, but has no manifest: so one is made, the same at each import. An export
//! has that list, too.

use std::collections::{HashMap, HashSet};

use roadstead_oci::{Algorithm, Descriptor, Digest, Manifest, MediaType, Shape};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::files::{GZIP, ZSTD};
use super::index::{EntryNames, IndexEntry};
use super::{Extent, Layout, blob_path};
use crate::error::{ArchiveError, refuse};

pub(super) const LIST: &str = "manifest.json";

const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";

/// Bytes of the list, and of a configuration: thousands of images, or of steps of a build.
const JSON_LIMIT: usize = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SavedImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

impl SavedImage {
    /// `None` for an artifact, which docker cannot run.
    pub(crate) fn of(
        name: Option<String>,
        config: &Descriptor,
        layers: &[Descriptor],
    ) -> Option<Self> {
        [OCI_CONFIG, DOCKER_CONFIG]
            .contains(&&*config.media_type)
            .then(|| Self {
                config: blob_path(&config.digest),
                repo_tags: Some(Vec::from_iter(name)),
                layers: Some(layers.iter().map(|it| blob_path(&it.digest)).collect()),
            })
    }
}

#[derive(Deserialize)]
struct ImageConfig {
    rootfs: Option<RootFs>,
}

#[derive(Deserialize)]
struct RootFs {
    /// The digests of the uncompressed layers.
    diff_ids: Option<Vec<Digest>>,
}

impl Layout {
    fn docker_list(&self) -> Result<Option<Vec<SavedImage>>, ArchiveError> {
        let Some(list) = self.files.find(LIST)? else {
            return Ok(None);
        };
        serde_json::from_slice(&list.whole(JSON_LIMIT)?).or_else(|error| {
            refuse(format!(
                "{LIST} is not that of docker save ({error}); save the images again, with skopeo as oci:DIRECTORY:TAG"
            ))
        })
    }

    /// Early builds of Docker 25 write manifests without layers, or with another order. The list is right: docker loads by it.
    pub(super) fn correct_docker_manifests(&mut self) -> Result<(), ArchiveError> {
        let Ok(Some(images)) = self.docker_list() else {
            return Ok(());
        };
        // Images may share a configuration.
        let right: HashSet<_> = images.iter().map(|it| (&it.config, &it.layers)).collect();
        let images: HashMap<_, _> = images.iter().map(|it| (&it.config, it)).collect();
        for at in 0..self.entries.len() {
            if let Some(own) = self.as_saved(&self.entries[at].digest)
                && let Some(listed) = images.get(&own.config)
                && let (Some(layers), Some(all)) = (&own.layers, &listed.layers)
                && !right.contains(&(&own.config, &own.layers))
                && layers.iter().all(|it| all.contains(it))
            {
                let manifest = self.manifest_of(listed)?;
                self.entries[at].digest = self.add_manifest(&manifest);
            }
        }
        Ok(())
    }

    /// `None` for an index, and for a manifest that the import will refuse.
    fn as_saved(&self, digest: &Digest) -> Option<SavedImage> {
        let bytes = self.blob(digest).ok()??.whole(JSON_LIMIT).ok()?;
        let is_sound = Digest::of(digest.algorithm(), &bytes) == *digest;
        match Manifest::parse(&bytes, None).ok()?.shape {
            Shape::Image { config, layers } if is_sound => SavedImage::of(None, &config, &layers),
            _ => None,
        }
    }

    /// Returns whether the layout is such an archive.
    pub(super) fn read_docker_archive(&mut self) -> Result<bool, ArchiveError> {
        let Some(images) = self.docker_list()? else {
            return Ok(false);
        };
        for image in images {
            let manifest = self.manifest_of(&image)?;
            let digest = self.add_manifest(&manifest);
            let names = image.repo_tags.unwrap_or_default();
            let unnamed = names.is_empty().then_some(None);
            let names = names.into_iter().map(Some).chain(unnamed);
            self.entries.extend(names.map(|image| IndexEntry {
                media_type: String::new(),
                digest: digest.clone(),
                annotations: Some(EntryNames {
                    image,
                    ..EntryNames::default()
                }),
            }));
        }
        Ok(true)
    }

    /// Takes digests from the archive where it has them, so that the import notices damage.
    fn manifest_of(&mut self, image: &SavedImage) -> Result<Value, ArchiveError> {
        let file = self.required(&image.config)?;
        let bytes = file.whole(JSON_LIMIT)?;
        let digest = Digest::of(Algorithm::CANONICAL, &bytes);
        if let Some(named) = digest_in(&image.config) {
            file.check(&digest, &named)?;
        }
        let config = self.describe(&image.config, OCI_CONFIG, digest, &file);
        let parsed = serde_json::from_slice::<ImageConfig>(&bytes).ok();
        let diff_ids = parsed.map(|it| it.rootfs.and_then(|it| it.diff_ids).unwrap_or_default());
        let names = image.layers.as_deref().unwrap_or_default();
        let Some(diff_ids) = diff_ids.filter(|it| it.len() == names.len()) else {
            return refuse(format!(
                "{:?} is not the configuration of an image with {} layers; save the image again",
                image.config,
                names.len()
            ));
        };
        let mut layers = Vec::new();
        for (name, diff_id) in names.iter().zip(diff_ids) {
            let file = self.required(name)?;
            let compression = match file.beginning()? {
                start if start.starts_with(GZIP) => "+gzip",
                start if start.starts_with(ZSTD) => "+zstd",
                _ => "",
            };
            let digest = match digest_in(name) {
                _ if compression.is_empty() => diff_id,
                Some(named) if named != diff_id => named,
                _ => file.digest(Algorithm::CANONICAL)?,
            };
            let media_type = format!("application/vnd.oci.image.layer.v1.tar{compression}");
            layers.push(self.describe(name, &media_type, digest, &file));
        }
        let media_type = MediaType::OciManifest.as_str();
        Ok(json!({"config": config, "layers": layers, "mediaType": media_type, "schemaVersion": 2}))
    }

    fn required(&self, name: &str) -> Result<Extent, ArchiveError> {
        match self.files.find(name)? {
            Some(file) => Ok(file),
            None => refuse(format!("the archive lacks {name:?}; copy or save it again")),
        }
    }

    fn describe(&mut self, name: &str, media_type: &str, digest: Digest, file: &Extent) -> Value {
        let descriptor = json!({"digest": digest, "mediaType": media_type, "size": file.size});
        self.blob_names.insert(digest, name.to_owned());
        descriptor
    }
}

/// The digest in a name such as `HEX.json`, `HEX.tar.gz`, `sha256:HEX` or `blobs/sha256/HEX`.
fn digest_in(name: &str) -> Option<Digest> {
    let hex = name.rsplit(['/', ':']).next()?.split('.').next()?;
    Digest::from_parts(Algorithm::Sha256, hex).ok()
}
