//! Texts that are never printed.

use std::path::PathBuf;

/// A text that is never printed.
#[derive(Clone, PartialEq, Eq, derive_more::Debug, derive_more::From)]
#[debug("Secret")]
pub struct Secret(String);

impl Secret {
    /// The text itself.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// A secret in the configuration, or the file that has it. Users read the file again, so that it can change without a restart.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum SecretSource {
    Written(Secret),
    File(PathBuf),
}

impl SecretSource {
    /// `None` if it is in a file.
    pub fn written(&self) -> Option<&Secret> {
        match self {
            Self::Written(secret) => Some(secret),
            Self::File(_) => None,
        }
    }
}
