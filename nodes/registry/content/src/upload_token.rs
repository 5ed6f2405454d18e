//! The client's part of an upload session: its id, and the state that it sends back.
//!
//! The id is a UUID (version 8) with its time and a MAC over the repository, so that a session needs no record before
//! the first byte. `_state` has the format of the CNCF registry: base64url with padding over an HMAC-SHA256 and a JSON
//! document.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use hmac::{Hmac, KeyInit as _, Mac as _};
use roadstead_metadata_client::{SessionId, SessionOrigin, Timestamp};
use roadstead_oci::{Algorithm, Name};
use roadstead_util::{TimeFormat, random_bytes};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

const MINUTE: u64 = 60_000;
const MAC_AT: usize = 10;
const HMAC_LEN: usize = 32;

/// Creates and verifies ids and states.
#[derive(Clone)]
pub(crate) struct SessionTokens {
    ids: Hmac<Sha256>,
    states: Hmac<Sha256>,
}

/// The content of `_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadState {
    pub offset: u64,
    pub algorithm: Algorithm,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StateDocument {
    name: String,
    #[serde(rename = "UUID")]
    uuid: String,
    offset: u64,
    started_at: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    algorithm: Option<String>,
}

impl SessionTokens {
    pub(crate) fn new(secret: &[u8]) -> Self {
        let states = keyed(secret);
        // A separate key, so that no state passes for an id.
        let ids = keyed(&mac(&states, &[b"upload session id"]));
        Self { ids, states }
    }

    /// Derives a key for the purpose that the label names. It and the keys of sessions cannot be derived from each
    /// other.
    pub(crate) fn key_for(&self, label: &str) -> [u8; HMAC_LEN] {
        mac(&self.states, &[b"key for ", label.as_bytes()])
    }

    /// Starts a session.
    pub(crate) fn mint(&self, repository: &Name, now: Timestamp) -> SessionOrigin {
        let minutes = now.0.saturating_sub(SessionId::EPOCH.0) / MINUTE;
        let mut id = [0; 16];
        id[0..3].copy_from_slice(&minutes.to_be_bytes()[5..8]);
        id[3..MAC_AT].copy_from_slice(&random::<7>());
        id[6] = 0x80 | (id[6] & 0x0f);
        id[8] = 0x80 | (id[8] & 0x3f);
        let mac = self.id_mac(&id, repository);
        id[MAC_AT..].copy_from_slice(&mac);
        origin(id, repository)
    }

    /// Whether a registry with this secret created the id for this repository.
    pub(crate) fn is_minted(&self, origin: &SessionOrigin) -> bool {
        let id = &origin.session.0;
        let mac = self.id_mac(id, &origin.repository);
        let difference = mac
            .iter()
            .zip(&id[MAC_AT..])
            .fold(0, |all, (a, b)| all | (a ^ b));
        difference == 0
    }

    fn id_mac(&self, id: &[u8; 16], repository: &Name) -> [u8; 6] {
        let whole = mac(&self.ids, &[&id[..MAC_AT], repository.as_str().as_bytes()]);
        std::array::from_fn(|at| whole[at])
    }

    pub(crate) fn sign(&self, origin: &SessionOrigin, state: &UploadState) -> String {
        let document = StateDocument {
            name: origin.repository.to_string(),
            uuid: origin.session.to_string(),
            offset: state.offset,
            started_at: TimeFormat::Exact.of(origin.opened),
            algorithm: (state.algorithm != Algorithm::CANONICAL)
                .then(|| state.algorithm.to_string()),
        };
        let json = serde_json::to_vec(&document).unwrap_or_default();
        URL_SAFE.encode([&mac(&self.states, &[&json])[..], &json].concat())
    }

    /// The state, if it was signed for this session.
    pub(crate) fn verify(&self, origin: &SessionOrigin, state: &str) -> Option<UploadState> {
        let signed = URL_SAFE.decode(state).ok()?;
        let (mac, json) = signed.split_at_checked(HMAC_LEN)?;
        self.states
            .clone()
            .chain_update(json)
            .verify_slice(mac)
            .ok()?;
        let document: StateDocument = serde_json::from_slice(json).ok()?;
        let ours = document.name == origin.repository.as_str()
            && document.uuid == origin.session.to_string();
        let algorithm = document
            .algorithm
            .map_or(Ok(Algorithm::CANONICAL), |named| named.parse())
            .ok()?;
        ours.then_some(UploadState {
            offset: document.offset,
            algorithm,
        })
    }
}

/// Decodes a session's id. The result is valid only if [`is_minted`](SessionTokens::is_minted) says so.
pub(crate) fn origin(id: [u8; 16], repository: &Name) -> SessionOrigin {
    SessionOrigin {
        session: SessionId(id),
        repository: repository.clone(),
        opened: SessionId(id).opened(),
    }
}

/// Parses an id in a path.
pub(crate) fn parse_id(text: &str) -> Option<[u8; 16]> {
    let id = uuid::Uuid::try_parse(text).ok()?;
    // Each session has one spelling.
    (id.hyphenated().to_string() == text).then(|| id.into_bytes())
}

/// Random bytes from the operating system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    random_bytes().expect("the operating system provides random numbers")
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("an HMAC takes a key of any length")
}

fn mac(key: &Hmac<Sha256>, parts: &[&[u8]]) -> [u8; HMAC_LEN] {
    let fed = parts.iter().fold(key.clone(), Hmac::chain_update);
    fed.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    #[test]
    fn an_id_is_a_uuid_with_its_time_and_belongs_to_its_repository() {
        let tokens = SessionTokens::new(b"secret");
        let origin = tokens.mint(&name("a/b"), NOW);
        let text = origin.session.to_string();
        assert_eq!(parse_id(&text), Some(origin.session.0));
        assert_eq!(uuid::Uuid::parse_str(&text).unwrap().get_version_num(), 8);
        assert!(NOW.0 - origin.opened.0 < MINUTE);
        assert!(tokens.is_minted(&origin));
        assert!(!tokens.is_minted(&super::origin(origin.session.0, &name("a/c"))));
        assert!(!SessionTokens::new(b"other").is_minted(&origin));
        for bit in 0..128 {
            let mut forged = origin.session.0;
            forged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                !tokens.is_minted(&super::origin(forged, &name("a/b"))),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn a_state_is_valid_only_for_its_session() {
        let tokens = SessionTokens::new(b"secret");
        let (one, two) = (
            tokens.mint(&name("a/b"), NOW),
            tokens.mint(&name("a/b"), NOW),
        );
        for algorithm in Algorithm::ALL {
            let state = UploadState {
                offset: 7,
                algorithm,
            };
            let signed = tokens.sign(&one, &state);
            assert_eq!(tokens.verify(&one, &signed), Some(state));
            assert_eq!(tokens.verify(&two, &signed), None);
            assert_eq!(SessionTokens::new(b"other").verify(&one, &signed), None);
            assert_eq!(
                tokens.verify(&one, &signed.replace('=', "")).is_none(),
                signed.contains('=')
            );
        }
        for nonsense in ["", "AAAA", "ä", "===="] {
            assert_eq!(tokens.verify(&one, nonsense), None);
        }
    }

    #[test]
    fn a_state_has_the_format_of_the_cncf_registry() {
        let tokens = SessionTokens::new(b"secret");
        let origin = tokens.mint(&name("a/b"), NOW);
        let signed = URL_SAFE
            .decode(tokens.sign(
                &origin,
                &UploadState {
                    offset: 7,
                    algorithm: Algorithm::Sha256,
                },
            ))
            .unwrap();
        let json = String::from_utf8(signed[HMAC_LEN..].to_vec()).unwrap();
        let expected = format!(
            r#"{{"Name":"a/b","UUID":"{}","Offset":7,"StartedAt":"{}"}}"#,
            origin.session,
            TimeFormat::Exact.of(origin.opened)
        );
        assert_eq!(json, expected);
    }

    #[test]
    fn keys_for_other_purposes_differ_by_label_and_secret() {
        let key = |secret: &[u8], label| SessionTokens::new(secret).key_for(label);
        assert_eq!(key(b"secret", "a"), key(b"secret", "a"));
        assert_ne!(key(b"secret", "a"), key(b"secret", "b"));
        assert_ne!(key(b"secret", "a"), key(b"other", "a"));
    }

    #[test]
    fn ids_in_paths_have_one_spelling() {
        for wrong in [
            "",
            "x",
            "0192a8d0-1234-8abc-8def-0123456789AB",
            "0192a8d012348abc8def0123456789ab",
        ] {
            assert_eq!(parse_id(wrong), None, "{wrong}");
        }
    }
}
