//! The images that clients push. Each belongs to one repository; base layers are shared across all.

use std::iter::once;

use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest};
use roadstead_seeded::chance;
use serde_json::{Value, json};

pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// Few enough that pushes meet them again, and enough that some become garbage in between.
const BASE_LAYERS: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum Repository {
    /// A few tags that move.
    #[display("app")]
    App,
    /// The same, within a quota.
    #[display("team/library")]
    Library,
    /// A tag for each image, under retention.
    #[display("builds")]
    Builds,
    /// A few tags that move at the remote registry.
    #[display("shared")]
    Shared,
}

impl Repository {
    pub(crate) const LOCAL: [Self; 3] = [Self::App, Self::Library, Self::Builds];

    /// Both registries number their images from 0 on, and these keep their digests apart.
    fn architectures(self) -> [&'static str; 2] {
        match self {
            Self::Shared => ["s390x", "riscv64"],
            _ => ["amd64", "arm64"],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{repository}:{name}")]
pub(crate) struct Tag {
    pub(crate) repository: Repository,
    pub(crate) name: String,
}

impl Tag {
    pub(crate) fn new(repository: Repository, name: &str) -> Self {
        let name = name.to_owned();
        Self { repository, name }
    }

    /// If `build-5` followed `build-31`, retention would suspect `skopeo sync`, and wait for the operator.
    pub(crate) fn of_build(image: &Image) -> Self {
        Self::new(image.repository, &format!("build-{:03}", image.id.0))
    }

    /// Only histories with immutable tags push such a tag.
    pub(crate) fn release(number: u64) -> Self {
        Self::new(Repository::App, &format!("v{number}"))
    }

    pub(crate) fn is_release(&self) -> bool {
        self.name.starts_with('v')
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("image-{_0}")]
pub(crate) struct ImageId(pub(crate) usize);

#[derive(Debug, Clone)]
pub(crate) struct Blob {
    pub(crate) media_type: &'static str,
    pub(crate) digest: Digest,
    pub(crate) content: Bytes,
}

impl Blob {
    fn new(media_type: &'static str, content: String) -> Self {
        Self {
            media_type,
            digest: Digest::of(Algorithm::Sha256, content.as_bytes()),
            content: content.into(),
        }
    }

    fn descriptor(&self) -> Value {
        json!({"mediaType": self.media_type, "digest": self.digest.to_string(), "size": self.content.len()})
    }

    pub(crate) fn is_manifest(&self) -> bool {
        matches!(self.media_type, MANIFEST | INDEX)
    }

    pub(crate) fn is_base_layer(&self) -> bool {
        self.content.starts_with(b"base")
    }
}

#[derive(Debug, derive_more::Display)]
#[display("{id}")]
pub(crate) struct Image {
    pub(crate) id: ImageId,
    pub(crate) repository: Repository,
    /// The manifest or index that a tag names.
    pub(crate) top: Blob,
    /// Layers, configurations and the manifests of platforms, in the order of a push.
    pub(crate) parts: Vec<Blob>,
    /// A client may push it after the image.
    pub(crate) signature: Option<Signature>,
}

#[derive(Debug)]
pub(crate) struct Signature {
    pub(crate) manifest: Blob,
    /// Its configuration and its layer.
    pub(crate) parts: [Blob; 2],
    /// The tag by which cosign finds it. Without one it is an OCI referrer.
    pub(crate) tag: Option<Tag>,
}

impl Signature {
    fn of(image: &Image, is_referrer: bool) -> Self {
        let digest = &image.top.digest;
        let config = Blob::new(CONFIG, json!({"signs": digest.to_string()}).to_string());
        let layer = Blob::new(SIGNATURE, format!("signature of {digest}"));

        let mut manifest = manifest(&config, &[layer.descriptor()]);
        if is_referrer {
            manifest["subject"] = image.top.descriptor();
        }
        let tag = Tag::new(image.repository, &format!("sha256-{}.sig", digest.hex()));

        Self {
            manifest: Blob::new(MANIFEST, manifest.to_string()),
            parts: [config, layer],
            tag: (!is_referrer).then_some(tag),
        }
    }

    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        once(&self.manifest).chain(&self.parts)
    }
}

impl Image {
    pub(crate) fn draw(id: ImageId, repository: Repository) -> Self {
        let mut image = Self::unsigned(id, repository, chance::one_in(4));
        image.signature = chance::one_in(3).then(|| Signature::of(&image, chance::one_in(2)));
        image
    }

    /// Two platforms, and an OCI referrer.
    pub(crate) fn signed_index(id: ImageId, repository: Repository) -> Self {
        let mut image = Self::unsigned(id, repository, true);
        image.signature = Some(Signature::of(&image, true));
        image
    }

    fn unsigned(id: ImageId, repository: Repository, is_index: bool) -> Self {
        let mut parts = Vec::new();
        let top = if is_index {
            let manifests = repository.architectures().map(|architecture| {
                let manifest = platform(id, architecture, &mut parts);
                parts.push(manifest.clone());
                manifest.descriptor()
            });
            let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
            Blob::new(INDEX, index.to_string())
        } else {
            platform(id, repository.architectures()[0], &mut parts)
        };

        Self {
            id,
            repository,
            top,
            parts,
            signature: None,
        }
    }

    /// An image of one platform, with all layers of another one.
    pub(crate) fn built_on(id: ImageId, repository: Repository, base: &Self) -> Self {
        let layers = base.parts.iter().filter(|part| part.media_type == LAYER);
        Self::of_layers(id, repository, layers.cloned().collect())
    }

    /// An image of one platform that shares no blob with others.
    pub(crate) fn with_layers(id: ImageId, layers: usize, size: usize) -> Self {
        let layer = |number: usize| {
            let label = format!("{id} {number}");
            Blob::new(LAYER, format!("{label:size$}"))
        };
        Self::of_layers(id, Repository::App, (0..layers).map(layer).collect())
    }

    fn of_layers(id: ImageId, repository: Repository, mut parts: Vec<Blob>) -> Self {
        let layers: Vec<Value> = parts.iter().map(Blob::descriptor).collect();
        let config = config(id, "amd64");
        let top = Blob::new(MANIFEST, manifest(&config, &layers).to_string());
        parts.push(config);

        Self {
            id,
            repository,
            top,
            parts,
            signature: None,
        }
    }

    /// The path of one of its blobs, below `/v2/`.
    pub(crate) fn path_of(&self, blob: &Blob) -> String {
        let kind = if blob.is_manifest() {
            "manifests"
        } else {
            "blobs"
        };
        format!("{}/{kind}/{}", self.repository, blob.digest)
    }

    /// Without the signature.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        once(&self.top).chain(&self.parts)
    }

    pub(crate) fn signature_blobs(&self) -> impl Iterator<Item = &Blob> {
        self.signature.iter().flat_map(Signature::blobs)
    }
}

/// Returns the manifest, and adds the blobs that it names to `parts`.
fn platform(id: ImageId, architecture: &str, parts: &mut Vec<Blob>) -> Blob {
    let base = Blob::new(
        LAYER,
        format!("base {}", chance::within(0..BASE_LAYERS)).repeat(100),
    );
    let own = Blob::new(LAYER, format!("{id} {architecture}").repeat(50));
    let config = config(id, architecture);

    let manifest = manifest(&config, &[base.descriptor(), own.descriptor()]);
    parts.extend([base, own, config]);
    Blob::new(MANIFEST, manifest.to_string())
}

fn config(id: ImageId, architecture: &str) -> Blob {
    let config = json!({"architecture": architecture, "os": "linux", "author": id.to_string()});
    Blob::new(CONFIG, config.to_string())
}

fn manifest(config: &Blob, layers: &[Value]) -> Value {
    json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config.descriptor(),
        "layers": layers,
    })
}
