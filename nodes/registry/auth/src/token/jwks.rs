//! Parses a JSON Web Key Set (RFC 7517 section 5).

use jsonwebtoken::jwk::Jwk;
use roadstead_pem::FileFault;
use serde::Deserialize;
use serde_json::Value;

use super::key::{KeySet, UnusableKey, VerificationKey, thumbprint};

/// Keys of a set at most.
const MAX_KEYS: usize = 1000;

/// Why a key set cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwksMistake {
    #[error("it {0}")]
    NotText(#[from] FileFault),
    #[error("it is empty")]
    Empty,
    #[error("it has certificates or keys in PEM; use auth.token.rootcertbundle for them")]
    Pem,
    #[error("it is not a JSON object with the list `keys` (line {line}, column {column})")]
    Malformed { line: usize, column: usize },
    #[error("it has more than {MAX_KEYS} keys")]
    TooMany,
    #[error("it has no usable key")]
    NoKeys,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Value>,
}

/// Unsupported keys are ignored, as the RFC requires, and logged.
pub(crate) fn parse(content: &[u8]) -> Result<KeySet, JwksMistake> {
    let text = roadstead_pem::text(content)?;
    if text.trim().is_empty() {
        return Err(JwksMistake::Empty);
    }
    if text.contains("-----BEGIN ") {
        return Err(JwksMistake::Pem);
    }
    let document = document(&text)?;
    if document.keys.len() > MAX_KEYS {
        return Err(JwksMistake::TooMany);
    }
    let mut keys = KeySet::default();
    for (number, value) in (1..).zip(document.keys) {
        let only = value.get("alg").and_then(Value::as_str).map(str::to_owned);
        let Ok(jwk) = serde_json::from_value::<Jwk>(value) else {
            tracing::warn!(number, "ignoring a malformed key of the key set");
            continue;
        };
        let named = jwk.common.key_id.clone().filter(|id| !id.is_empty());
        let key = VerificationKey::from_jwk(&jwk, only.as_deref());
        match (key, named.or_else(|| thumbprint(&jwk))) {
            (Ok(key), Some(id)) => keys.insert(id, key),
            // Keycloak publishes a key for encryption in every set.
            (Err(UnusableKey::Purpose), _) | (Ok(_), None) => {}
            (Err(reason), id) => {
                tracing::warn!(number, id, %reason, "ignoring a key of the key set");
            }
        }
    }
    if keys.is_empty() {
        return Err(JwksMistake::NoKeys);
    }
    Ok(keys)
}

/// The message of serde may quote a secret; line and column do not.
fn document(text: &str) -> Result<JwksDocument, JwksMistake> {
    serde_json::from_str(text).map_err(|error| {
        if text.contains("\\n") && !text.trim_end().contains('\n') {
            return FileFault::EscapedLineEnds.into();
        }
        JwksMistake::Malformed {
            line: error.line(),
            column: error.column(),
        }
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use proptest::prelude::*;
    use serde_json::json;

    use super::super::algorithm::SignatureAlgorithm;
    use super::super::test_keys::ALGORITHMS;
    use super::*;

    fn bytes(count: usize) -> String {
        URL_SAFE_NO_PAD.encode(vec![7; count])
    }

    fn of(key: &Value) -> Option<VerificationKey> {
        let set = json!({"keys": [key]}).to_string();
        parse(set.as_bytes()).ok()?.get("k").pop()
    }

    /// The public key of RFC 7520 section 3.1.
    const P521: (&str, &str) = (
        "AHKZLLOsCOzz5cY97ewNUajB957y-C-U88c3v13nmGZx6sYl_oJXu9A5RkTKqjqvjyekWF-7ytDyRXYgCF5cj0Kt",
        "AdymlHvOiLxXkEhayXQnNCvDX4h9htZaCJN34kfmC6pV5OhQHiraVySsUdaQkAgDPrwQrJmbnX9cwlGfP-HqHZR1",
    );

    #[test]
    fn each_key_type_has_its_algorithms() {
        let kinds = [
            (
                json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB"}),
                "RPS",
            ),
            (
                json!({"kid": "k", "kty": "EC", "crv": "P-256", "x": bytes(32), "y": bytes(32)}),
                "ES256",
            ),
            (
                json!({"kid": "k", "kty": "EC", "crv": "P-384", "x": bytes(48), "y": bytes(48)}),
                "ES384",
            ),
            (
                json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": P521.0, "y": P521.1}),
                "ES512",
            ),
            (
                json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": P521.0, "y": P521.1, "alg": "ES512"}),
                "ES512",
            ),
            (
                json!({"kid": "k", "kty": "OKP", "crv": "Ed25519", "x": bytes(32)}),
                "EdDSA",
            ),
            (
                json!({"kid": "k", "kty": "oct", "k": bytes(48)}),
                "HS256 HS384",
            ),
            (
                json!({"kid": "k", "kty": "oct", "k": bytes(64), "alg": "HS512"}),
                "HS512",
            ),
            (
                json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB", "alg": "PS384", "use": "sig"}),
                "PS384",
            ),
        ];
        for (jwk, expected) in kinds {
            let key = of(&jwk).unwrap();
            for algorithm in ALGORITHMS {
                let name = format!("{algorithm:?}");
                let rsa = expected == "RPS" && (name.starts_with("RS") || name.starts_with("PS"));
                let expected = rsa || expected.split(' ').any(|one| one == name);
                assert_eq!(key.is_for(algorithm), expected, "{jwk} {algorithm:?}");
            }
        }
    }

    #[test]
    fn unusable_keys_are_ignored() {
        let (x, y) = P521;
        let keys = [
            json!({"kid": "k", "kty": "RSA", "n": bytes(128), "e": "AQAB"}),
            json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB", "use": "enc"}),
            json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB", "key_ops": ["encrypt"]}),
            json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB", "alg": "HS256"}),
            json!({"kid": "k", "kty": "RSA", "n": bytes(256), "e": "AQAB", "alg": "RSA-OAEP"}),
            json!({"kid": "k", "kty": "RSA", "n": "!", "e": "AQAB"}),
            json!({"kid": "k", "kty": "EC", "crv": "P-256", "x": bytes(31), "y": bytes(32)}),
            // The right lengths, but no point of the curve.
            json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": bytes(66), "y": bytes(66)}),
            json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": x, "y": bytes(65)}),
            json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": x, "y": y, "alg": "ES384"}),
            json!({"kid": "k", "kty": "EC", "crv": "P-521", "x": x, "y": y, "alg": "ES999"}),
            json!({"kid": "k", "kty": "EC", "crv": "P-256", "x": x, "y": y}),
            json!({"kid": "k", "kty": "EC", "crv": "P-384", "x": bytes(48), "y": bytes(48), "alg": "ES512"}),
            json!({"kid": "k", "kty": "OKP", "crv": "X25519", "x": bytes(32)}),
            json!({"kid": "k", "kty": "oct", "k": bytes(31)}),
            json!({"kid": "k"}),
            json!(7),
        ];
        for key in keys {
            assert!(of(&key).is_none(), "{key}");
        }
    }

    #[test]
    fn unknown_fields_are_ignored_and_key_ids_may_repeat() {
        let set = json!({"keys": [
            {"kid": "k", "kty": "oct", "k": bytes(32), "x5t": "x", "more": {"a": 1}},
            {"kid": "k", "kty": "OKP", "crv": "Ed25519", "x": bytes(32)},
            {"kty": "future"}], "more": 1});
        assert_eq!(parse(set.to_string().as_bytes()).unwrap().get("k").len(), 2);
    }

    /// The key and thumbprint of RFC 7638 section 3.1.
    #[test]
    fn the_thumbprint_replaces_a_missing_key_id() {
        let n = "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw";
        let set = json!({"keys": [{"kty": "RSA", "n": n, "e": "AQAB"}]}).to_string();
        let set = parse(set.as_bytes()).unwrap();
        let found = set.get("NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs");
        assert!(found[0].is_for(SignatureAlgorithm::RS256));
    }

    #[test]
    fn windows_line_ends_are_read_and_escaped_ones_refused() {
        let key = json!({"kid": "k", "kty": "oct", "k": bytes(32)});
        let set = serde_json::to_string_pretty(&json!({"keys": [key]})).unwrap();
        for escaped in [
            set.replace('\n', "\\n"),
            set.replace('\n', "\\r\\n"),
            json!(set).to_string(),
        ] {
            let refused = parse(escaped.as_bytes()).unwrap_err().to_string();
            assert!(
                refused.starts_with(r"it has the two characters \n"),
                "{refused}"
            );
        }

        let windows = format!("\u{feff}{}\r\n", set.replace('\n', "\r\n"));
        assert_eq!(parse(windows.as_bytes()).unwrap().get("k").len(), 1);
    }

    #[test]
    fn other_documents_are_refused() {
        for text in ["", "{}", "[]", r#"{"keys":{}}"#, r#"{"keys":[]}"#, "\u{0}"] {
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
        let many = json!({"keys": vec![1; MAX_KEYS + 1]}).to_string();
        assert!(matches!(parse(many.as_bytes()), Err(JwksMistake::TooMany)));
    }

    proptest! {
        #[test]
        fn no_document_panics(text in any::<String>(), field in any::<String>(), bytes in any::<Vec<u8>>()) {
            drop(parse(text.as_bytes()));
            drop(parse(&bytes));
            for kty in ["RSA", "EC", "OKP", "oct"] {
                let key = json!({"kty": kty, "crv": "P-256", "n": field, "e": field, "x": field, "y": field, "k": field});
                drop(parse(json!({"keys": [key]}).to_string().as_bytes()));
            }
        }
    }
}
