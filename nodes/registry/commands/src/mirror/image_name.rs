//! Images as operators name them: `docker.io/library/nginx:1.27`.

use std::fmt;
use std::str::FromStr;

use roadstead_oci::{DigestError, Name, NameError, Reference, TagError};

/// A repository of this registry, or one image in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageName {
    pub repository: Name,
    /// `None`: the whole repository.
    pub reference: Option<Reference>,
}

impl ImageName {
    /// Whether this is the image, or its repository.
    pub fn includes(&self, image: &Self) -> bool {
        self.repository == image.repository
            && (self.reference.is_none() || self.reference == image.reference)
    }
}

/// A text that names no image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImageNameError {
    #[error(
        "{0}; write the name without the address of this registry, as in docker.io/library/nginx:1.27"
    )]
    Repository(#[from] NameError),
    #[error(transparent)]
    Tag(#[from] TagError),
    #[error(transparent)]
    Digest(#[from] DigestError),
}

impl FromStr for ImageName {
    type Err = ImageNameError;

    /// With a tag and a digest, the digest counts, as for docker.
    fn from_str(text: &str) -> Result<Self, ImageNameError> {
        let (text, digest) = match text.split_once('@') {
            Some((text, digest)) => (text, Some(Reference::Digest(digest.parse()?))),
            None => (text, None),
        };
        let tagged = text.rsplit_once(':');
        let tagged = tagged.filter(|(_, tag)| !tag.contains('/'));
        let (repository, tag) = match tagged {
            Some((repository, tag)) => (repository, Some(Reference::Tag(tag.parse()?))),
            None => (text, None),
        };
        Ok(Self {
            repository: repository.parse()?,
            reference: digest.or(tag),
        })
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reference {
            None => self.repository.fmt(f),
            Some(Reference::Tag(tag)) => write!(f, "{}:{tag}", self.repository),
            Some(Reference::Digest(digest)) => write!(f, "{}@{digest}", self.repository),
        }
    }
}

roadstead_oci::serialized_as_text!(ImageName);

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Digest};

    use super::*;

    #[test]
    fn an_image_has_a_tag_a_digest_or_neither() {
        let digest = Digest::of(Algorithm::Sha256, b"");
        let by_digest = format!("a/b@{digest}");
        for (text, canonical) in [
            ("a/b", "a/b"),
            ("a/b:1", "a/b:1"),
            (&by_digest, &by_digest),
            (&format!("a/b:1@{digest}"), &by_digest),
        ] {
            let name: ImageName = text.parse().unwrap();
            assert_eq!(name.to_string(), canonical);
        }
        for wrong in [
            "",
            "a/b:",
            "a/b@",
            "a/b@1",
            "A/b:1",
            "localhost:5000/a",
            ":1",
        ] {
            assert!(wrong.parse::<ImageName>().is_err(), "{wrong}");
        }
    }
}
