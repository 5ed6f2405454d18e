//! Signature algorithms of tokens (RFC 7518 section 3.1, RFC 8037): those of the CNCF registry.

use std::str::FromStr;

use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

/// `none` is not supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, derive_more::Display)]
pub(crate) enum SignatureAlgorithm {
    EdDSA,
    HS256,
    HS384,
    HS512,
    RS256,
    RS384,
    RS512,
    ES256,
    ES384,
    ES512,
    PS256,
    PS384,
    PS512,
}

impl SignatureAlgorithm {
    /// The algorithm in the JWT library. It has no ES512, which is verified with the crypto library directly.
    pub(crate) fn of_library(self) -> Option<jsonwebtoken::Algorithm> {
        self.to_string().parse().ok()
    }
}

/// Names are case-sensitive (RFC 7515 section 4.1.1).
impl FromStr for SignatureAlgorithm {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        Self::deserialize(StrDeserializer::new(name))
    }
}
