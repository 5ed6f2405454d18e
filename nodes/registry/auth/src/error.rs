//! Errors at the start.

use std::io;
use std::path::PathBuf;

use crate::rules::RuleMistake;
use crate::watched::WatchedFileError;

/// Why the authenticator cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum AuthBuildError {
    /// The text cannot be sent in a header.
    #[error("realm and service must not contain control characters")]
    NotPrintable,
    /// The system gives no random bytes.
    #[error("the system gives no random bytes")]
    NoRandomness,
    /// The runtime ends.
    #[error("the process is stopping")]
    Stopping,
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] WatchedFileError),
    /// The file of users is missing, and its directory cannot be written.
    #[error(
        "{} does not exist, and the registry cannot create it: {}; correct the path, or create the file with \
         `roadstead htpasswd -c FILE USER`",
        .0.display(),
        .1
    )]
    NoUserFile(PathBuf, io::ErrorKind),
    /// Rules are invalid.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Rules(Vec<RuleMistake>),
    /// The URL of the OIDC provider is invalid.
    #[error("ui.oidc.issuer: {0}")]
    Issuer(&'static str),
    /// A file for the connection to the OIDC provider cannot be used.
    #[error("ui.oidc.{0}")]
    Provider(TokenMistake),
    /// The settings cannot verify any token.
    #[error(transparent)]
    Token(#[from] TokenMistake),
}

/// Settings that cannot verify any token.
#[derive(Debug, thiserror::Error)]
pub enum TokenMistake {
    /// There is neither a certificate bundle nor a key set.
    #[error("token authentication needs a key: set rootcertbundle or jwks")]
    NoKeys,
    /// An empty value would match tokens without the claim.
    #[error("token authentication needs {0}")]
    Empty(&'static str),
    /// Unknown algorithm.
    #[error(
        "the signature algorithm {0:?} is not supported; supported are EdDSA, HS256, HS384, HS512, RS256, RS384, RS512, ES256, ES384, ES512, PS256, PS384, PS512"
    )]
    Algorithm(String),
    /// The URL of the key set is invalid.
    #[error("jwks: {0}")]
    Url(&'static str),
    /// A file for the connection to an issuer cannot be used. The text begins with its key.
    #[error("{0}")]
    File(String),
}
