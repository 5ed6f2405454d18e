//! The three parts of a token, and its header, which names the signing key. Nothing in it is trusted yet.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::algorithm::SignatureAlgorithm;

/// Certificates in a chain at most: each costs the verification of a signature.
const MAX_CHAIN: usize = 8;

/// Not a token in the compact form (RFC 7515 section 7.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("it does not have three parts")]
    Parts,
    #[error("a part is not base64url")]
    Base64,
    #[error("its header is not valid by RFC 7515")]
    Header,
    #[error("its header has unsupported critical extensions")]
    Critical,
    #[error("its certificate chain is malformed or too long")]
    Chain,
}

/// The parts of a token, still encoded.
pub(crate) struct Compact<'a> {
    pub(crate) header: &'a str,
    pub(crate) claims: &'a str,
    /// The signed part.
    pub(crate) signed: &'a str,
    pub(crate) signature: &'a str,
}

impl<'a> Compact<'a> {
    pub(crate) fn parse(token: &'a [u8]) -> Result<Self, Malformed> {
        let token = str::from_utf8(token).map_err(|_other| Malformed::Base64)?;
        let (signed, signature) = token.rsplit_once('.').ok_or(Malformed::Parts)?;
        let (header, claims) = signed.split_once('.').ok_or(Malformed::Parts)?;
        if claims.contains('.')
            || [header, claims, signature]
                .iter()
                .any(|part| part.is_empty())
        {
            return Err(Malformed::Parts);
        }
        Ok(Self {
            header,
            claims,
            signed,
            signature,
        })
    }
}

/// Decodes a part, which must be a JSON object.
pub(crate) fn object(encoded: &str) -> Result<Vec<u8>, Malformed> {
    let json = URL_SAFE_NO_PAD
        .decode(encoded)
        .map_err(|_other| Malformed::Base64)?;
    // serde would accept a list for a struct as well.
    match json.trim_ascii_start().first() {
        Some(b'{') => Ok(json),
        _ => Err(Malformed::Header),
    }
}

pub(crate) struct Header {
    /// `None` if it is not supported, as `none` is not.
    pub(crate) algorithm: Option<SignatureAlgorithm>,
    pub(crate) origin: KeySource,
}

/// Where to find the signing key. A key within the token is not trusted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    /// DER certificates. The key of the first one signed the token.
    Chain(Vec<Vec<u8>>),
    Id(String),
    Nothing,
}

/// The fields of the header. A duplicate is an error: two parsers could read it differently.
#[derive(Deserialize)]
struct HeaderFields<Chain, Key> {
    alg: String,
    kid: Option<String>,
    x5c: Option<Chain>,
    jwk: Option<Key>,
    crit: Option<IgnoredAny>,
}

impl<Chain: DeserializeOwned, Key: DeserializeOwned> HeaderFields<Chain, Key> {
    fn parse(encoded: &str) -> Result<Self, Malformed> {
        let json = object(encoded)?;
        let fields: Self = serde_json::from_slice(&json).map_err(|_other| Malformed::Header)?;
        if fields.crit.is_some() {
            return Err(Malformed::Critical);
        }
        Ok(fields)
    }
}

/// The fields of a key in the header that can lead to a trusted one: its id, or a certificate chain.
#[derive(Deserialize)]
struct KeyFields {
    kid: Option<String>,
    x5c: Option<Vec<String>>,
}

impl Header {
    /// The header of an issuer that publishes its keys. Only the key's id counts, so other fields may have any content.
    pub(crate) fn of_issuer(encoded: &str) -> Result<Self, Malformed> {
        let fields = HeaderFields::<IgnoredAny, Box<RawValue>>::parse(encoded)?;
        let of_key = || {
            serde_json::from_str::<KeyFields>(fields.jwk?.get())
                .ok()?
                .kid
        };
        let id = fields.kid.or_else(of_key).filter(|id| !id.is_empty());
        Ok(Self {
            algorithm: fields.alg.parse().ok(),
            origin: id.map_or(KeySource::Nothing, KeySource::Id),
        })
    }

    /// The header of a token server, whose certificate chain precedes the key's id.
    pub(crate) fn parse(encoded: &str) -> Result<Self, Malformed> {
        let fields = HeaderFields::<Vec<String>, KeyFields>::parse(encoded)?;
        let named = |id: Option<String>| id.filter(|id| !id.is_empty()).map(KeySource::Id);
        let origin = match (fields.x5c, fields.jwk) {
            (Some(chain), _) if !chain.is_empty() => decoded(&chain)?,
            (_, Some(jwk)) => match jwk.x5c {
                Some(chain) if !chain.is_empty() => decoded(&chain)?,
                _ => named(jwk.kid).unwrap_or(KeySource::Nothing),
            },
            (_, None) => named(fields.kid).unwrap_or(KeySource::Nothing),
        };
        Ok(Self {
            algorithm: fields.alg.parse().ok(),
            origin,
        })
    }
}

/// Certificates are in base64, not base64url (RFC 7515 section 4.1.6).
fn decoded(chain: &[String]) -> Result<KeySource, Malformed> {
    if chain.len() > MAX_CHAIN {
        return Err(Malformed::Chain);
    }
    let certificates = chain.iter().map(|text| STANDARD.decode(text));
    let certificates: Result<_, _> = certificates.collect();
    certificates
        .map(KeySource::Chain)
        .map_err(|_other| Malformed::Chain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(json: &str) -> Result<(Option<SignatureAlgorithm>, KeySource), Malformed> {
        let header = Header::parse(&URL_SAFE_NO_PAD.encode(json))?;
        Ok((header.algorithm, header.origin))
    }

    #[test]
    fn the_key_is_looked_up_in_the_order_of_the_cncf_registry() {
        let rs256 = Some(SignatureAlgorithm::RS256);
        let id = |id: &str| Ok((rs256, KeySource::Id(id.to_owned())));
        let chain = || Ok((rs256, KeySource::Chain(vec![vec![1, 2, 3]])));
        assert_eq!(parse(r#"{"alg":"RS256"}"#), Ok((rs256, KeySource::Nothing)));
        assert_eq!(
            parse(r#"{"alg":"RS256","kid":""}"#),
            Ok((rs256, KeySource::Nothing))
        );
        assert_eq!(parse(r#"{"alg":"RS256","kid":"a"}"#), id("a"));
        assert_eq!(
            parse(r#"{"alg":"RS256","kid":"a","jwk":{"kid":"b"}}"#),
            id("b")
        );
        assert_eq!(
            parse(r#"{"alg":"RS256","kid":"a","jwk":{"kid":"b","x5c":["AQID"]}}"#),
            chain()
        );
        assert_eq!(
            parse(r#"{"alg":"RS256","kid":"a","x5c":["AQID"]}"#),
            chain()
        );
        // A key without id and chain is ignored.
        let smuggled = r#"{"alg":"RS256","jwk":{"kty":"RSA","n":"AQAB","e":"AQAB"}}"#;
        assert_eq!(parse(smuggled), Ok((rs256, KeySource::Nothing)));
    }

    #[test]
    fn ambiguous_headers_are_refused() {
        for json in [
            r#"{"alg":"none","alg":"RS256"}"#,
            r#"{"alg":"RS256","kid":"a","kid":"b"}"#,
            r#"["RS256","a"]"#,
            r#"{"kid":"a"}"#,
            r#"{"alg":1}"#,
            r#"{"alg":"RS256"} x"#,
            "",
        ] {
            assert_eq!(parse(json).unwrap_err(), Malformed::Header, "{json}");
        }
        let critical = r#"{"alg":"RS256","kid":"a","crit":["b64"],"b64":false}"#;
        assert_eq!(parse(critical).unwrap_err(), Malformed::Critical);
        let long = format!(
            r#"{{"alg":"RS256","x5c":[{}"AQID"]}}"#,
            r#""AQID","#.repeat(8)
        );
        assert_eq!(parse(&long).unwrap_err(), Malformed::Chain);
    }

    #[test]
    fn the_algorithm_none_is_not_supported() {
        for name in ["none", "None", "rs256", "es512", "ES999", "ES512 ", ""] {
            let parsed = parse(&format!(r#"{{"alg":"{name}"}}"#)).unwrap();
            assert_eq!(parsed.0, None, "{name}");
        }
    }

    #[test]
    fn a_token_has_three_parts() {
        for token in ["", ".", "..", "a.b", "a.b.", "a..c", ".b.c", "a.b.c.d"] {
            assert!(Compact::parse(token.as_bytes()).is_err(), "{token}");
        }
        let compact = Compact::parse(b"a.b.c").unwrap();
        assert_eq!((compact.signed, compact.signature), ("a.b", "c"));
    }

    proptest! {
        #[test]
        fn no_token_panics(bytes in any::<Vec<u8>>(), json in any::<String>()) {
            drop(Compact::parse(&bytes));
            drop(Header::parse(&URL_SAFE_NO_PAD.encode(&bytes)));
            drop(Header::parse(&json));
        }
    }
}
