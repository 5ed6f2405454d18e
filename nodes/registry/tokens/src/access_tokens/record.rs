//! The format of a token's file in the storage. It has the verifier of the token, which no client can log in with.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_auth::access_token_verifier;
use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord, StoredAccessToken, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct TokenFileContent {
    name: String,
    /// Required, also as `null`: without an owner, nothing but its scope limits a token.
    #[serde(deserialize_with = "Option::deserialize")]
    owner: Option<String>,
    groups: Vec<String>,
    verifier: String,
    repositories: Vec<String>,
    actions: Vec<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    expires: Option<Timestamp>,
    created: Timestamp,
    creator: String,
}

pub(super) fn encode(id: AccessTokenId, record: &AccessTokenRecord) -> Vec<u8> {
    let token = record.token.clone();
    let content = TokenFileContent {
        name: token.name,
        owner: token.owner,
        groups: record.groups.clone(),
        verifier: URL_SAFE_NO_PAD.encode(access_token_verifier(id.0, &token.hash)),
        repositories: token.repositories,
        actions: token.actions,
        expires: token.expires,
        created: record.created,
        creator: token.creator,
    };
    serde_json::to_vec(&content).unwrap_or_default()
}

pub(super) fn decode(content: &[u8]) -> Option<AccessTokenRecord> {
    let document: TokenFileContent = serde_json::from_slice(content).ok()?;
    let verifier = URL_SAFE_NO_PAD.decode(document.verifier).ok()?;
    Some(AccessTokenRecord {
        token: StoredAccessToken {
            name: document.name,
            owner: document.owner,
            hash: verifier.try_into().ok()?,
            repositories: document.repositories,
            actions: document.actions,
            expires: document.expires,
            creator: document.creator,
        },
        created: document.created,
        last_used: None,
        revoked: None,
        groups: document.groups,
    })
}

#[cfg(test)]
mod tests {
    use roadstead_metadata_client::Revocation;

    use super::*;

    #[test]
    fn the_formats_are_frozen() {
        let frozen = include_str!("../../tests/golden/access-token-1.json").trim_end();
        let record = decode(frozen.as_bytes()).unwrap();
        assert_eq!(record.token.owner.as_deref(), Some("oidc:ann"));
        assert_eq!(record.token.expires, Some(Timestamp(1_790_000_060_000)));
        assert_eq!(encode(AccessTokenId([1; 16]), &record), frozen.as_bytes());
        for field in ["owner", "expires"] {
            assert_eq!(
                decode(frozen.replace(field, "x").as_bytes()),
                None,
                "{field}"
            );
        }
        let (at, by) = (Timestamp(1_790_000_000_000), "ann".to_owned());
        let revocation = serde_json::to_string(&Revocation { at, by }).unwrap();
        assert_eq!(revocation, r#"{"at":1790000000000,"by":"ann"}"#);
    }
}
