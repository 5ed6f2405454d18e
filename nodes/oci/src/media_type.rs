//! The media types of manifests, and media types without parameters.

/// The accepted media types of manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}", self.as_str())]
pub enum MediaType {
    OciManifest,
    OciIndex,
    DockerManifest,
    DockerList,
}

impl MediaType {
    pub const ALL: [Self; 4] = [
        Self::OciManifest,
        Self::OciIndex,
        Self::DockerManifest,
        Self::DockerList,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OciManifest => "application/vnd.oci.image.manifest.v1+json",
            Self::OciIndex => "application/vnd.oci.image.index.v1+json",
            Self::DockerManifest => "application/vnd.docker.distribution.manifest.v2+json",
            Self::DockerList => "application/vnd.docker.distribution.manifest.list.v2+json",
        }
    }

    /// The manifest type with this name, which must have no parameters.
    pub fn of_manifest(essence: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(essence))
    }

    pub const fn is_index(self) -> bool {
        matches!(self, Self::OciIndex | Self::DockerList)
    }

    /// Whether layers with this type may be missing in the registry, since clients download them from other servers.
    pub fn is_nondistributable(layer: &str) -> bool {
        layer.starts_with("application/vnd.oci.image.layer.nondistributable.v1.tar")
            || layer == "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
    }
}

/// A media type without its parameters: `a/b; charset=utf-8` is `a/b` (RFC 9110, section 8.3.1).
pub fn essence(content_type: &str) -> &str {
    content_type
        .split_once(';')
        .map_or(content_type, |(essence, _)| essence)
        .trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_dropped() {
        assert_eq!(
            essence("application/json; charset=utf-8"),
            "application/json"
        );
        assert_eq!(
            MediaType::of_manifest(essence(" application/vnd.oci.image.index.v1+json ;x=y")),
            Some(MediaType::OciIndex)
        );
        assert_eq!(MediaType::of_manifest("text/plain"), None);
    }
}
