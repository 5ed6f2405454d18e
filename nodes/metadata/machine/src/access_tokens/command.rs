//! Commands about access tokens, and their outcomes.

use serde::{Deserialize, Serialize};

use super::{AccessTokenId, StoredAccessToken};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessTokenCommand {
    Create {
        id: AccessTokenId,
        token: StoredAccessToken,
    },
    /// Ends a token.
    Revoke { id: AccessTokenId, by: String },
    /// Nodes accepted these tokens today.
    Use { ids: Vec<AccessTokenId> },
    /// Creates a token whose owner has these groups at an OIDC provider.
    CreateWithGroups {
        id: AccessTokenId,
        token: StoredAccessToken,
        groups: Vec<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessTokenOutcome {
    Created,
    /// The owner has a valid token with this name.
    NameTaken,
    /// There are [`MAX_ACCESS_TOKENS`](super::MAX_ACCESS_TOKENS) valid ones.
    TooMany,
    /// Its texts are longer than [`MAX_ACCESS_TOKEN_TEXT`](super::MAX_ACCESS_TOKEN_TEXT).
    TooLarge,
    /// Also if it was revoked before.
    Revoked,
    /// There is no such token.
    Unknown,
    Used,
}

impl AccessTokenCommand {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Create { .. } | Self::CreateWithGroups { .. } => "create_access_token",
            Self::Revoke { .. } => "revoke_access_token",
            Self::Use { .. } => "use_access_tokens",
        }
    }
}

impl AccessTokenOutcome {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::NameTaken => "name_taken",
            Self::TooMany => "too_many",
            Self::TooLarge => "too_large",
            Self::Revoked => "revoked",
            Self::Unknown => "unknown_token",
            Self::Used => "used",
        }
    }
}
