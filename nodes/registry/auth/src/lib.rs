//! Authentication and authorization of requests.
//!
//! [`Authenticator::authorize`] takes the credentials of a request and the access that it needs, and returns what was
//! [`Granted`] or why it was [`Denied`]. It uses no HTTP library.

mod access;
mod access_token;
mod authenticator;
mod basic;
mod challenge;
mod credentials;
mod granted;
mod htpasswd;
mod identity;
mod limited;
mod login;
mod oidc;
mod options;
mod rules;
mod session;
mod token;
mod token_service;
mod watched;

pub use access::{Detail, RequiredAccess};
pub use access_token::{
    AccessToken, AccessTokenSecret, AccessTokenStore, TokenState, TokensUnavailable,
    access_token_id, access_token_verifier,
};
pub use authenticator::{
    AuthBuildError, AuthRequest, AuthUnavailable, Authenticator, ChallengeReason, Denied,
};
pub use granted::{Granted, VisibleRepositories};
pub use htpasswd::{
    AccountSource, EditError, FileMistakes, HtpasswdFile, LineMistake, PASSWORD_BYTES,
    PasswordError, UserAccounts,
};
pub use identity::IssuedToken;
pub use oidc::{OidcCallback, OidcError, OidcLogin, OidcRedirect, OidcUser};
pub use options::{AuthOptions, GuessLimits, TokenKey, TokenKeys, VerifyLimits};
pub use rules::{AccessRules, RuleMistake};
pub use session::{LIFETIME as SESSION_LIFETIME, SessionStamp, Sessions};
pub use token::TokenMistake;
pub use token_service::{TokenCredentials, TokenService};
pub use watched::WatchedFileError;

/// Bytes of an `Authorization` header at most: longer ones are refused unread. A token with a chain of three
/// certificates has about six thousand.
pub const MAX_HEADER: usize = 16 << 10;
