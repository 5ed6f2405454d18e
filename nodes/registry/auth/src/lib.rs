//! Authentication and authorization of requests.
//!
//! [`Authenticator::authorize`] takes the credentials of a request and the access that it needs, and returns what was
//! [`Granted`] or why it was [`Denied`]. It uses no HTTP library.

mod access;
mod access_rules;
mod access_token;
mod authenticator;
mod basic;
mod challenge;
mod credentials;
mod error;
mod granted;
mod htpasswd;
mod identity;
mod login;
mod oidc;
mod options;
mod request;
mod rules;
mod session;
mod token;
mod token_service;
mod watched;

pub use access::{Detail, RequiredAccess};
pub use access_rules::AccessRules;
pub use access_token::{
    AccessToken, AccessTokenSecret, AccessTokenStore, TokenState, TokensUnavailable,
    access_token_id, access_token_verifier,
};
pub use authenticator::Authenticator;
pub use error::{AuthBuildError, TokenMistake};
pub use granted::{Granted, ListedRepositories, Restriction, UsedToken};
pub use htpasswd::{
    AccountSource, EditError, GuessLimits, HtpasswdFile, PASSWORD_BYTES, PasswordError,
    UserAccounts, VerifyLimits,
};
pub use identity::{BEARER_TOKEN_LIFETIME, IssuedToken, SESSION_LIFETIME};
pub use oidc::{FinishedLogin, OidcCallback, OidcError, OidcLogin, OidcRedirect, OidcUser};
pub use options::{AuthOptions, TokenKey, TokenKeys};
pub use request::{AuthRequest, AuthUnavailable, ChallengeReason, Denied, RefusedToken};
pub use rules::{RuleMistake, RuledNamespaces, is_same_user, overlap, scope_warnings};
pub use session::{SessionStamp, Sessions};
pub use token::try_key_set;
pub use token_service::{TokenCredentials, TokenService};
pub use watched::WatchedFileError;

/// Bytes of an `Authorization` header at most: longer ones are refused unread. A token with a chain of three
/// certificates has about six thousand.
pub const MAX_HEADER: usize = 16 << 10;
