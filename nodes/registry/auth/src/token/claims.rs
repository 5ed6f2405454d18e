//! The claims of a token.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::header::object;
use crate::granted::TokenAccess;

/// Largest difference between the clocks of the token server and this machine, in seconds. As in the CNCF registry.
const LEEWAY: f64 = 60.0;

/// Why the claims are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClaimsMistake {
    #[error("its claims are not valid by RFC 7519")]
    Malformed,
    #[error("wrong issuer")]
    Issuer,
    #[error("wrong audience")]
    Audience,
    #[error("token expired")]
    Expired,
    #[error("token not valid yet")]
    NotYet,
}

/// A duplicate claim is an error: two parsers could read it differently.
#[derive(Deserialize)]
pub(crate) struct Claims<Access> {
    iss: String,
    sub: Option<String>,
    aud: AudienceClaim,
    /// Seconds since 1970, which may have fractions (RFC 7519 section 2).
    exp: f64,
    nbf: Option<f64>,
    access: Option<Access>,
}

/// Only a token server grants rights by the claim `access`. Other issuers may use the name for anything.
pub(super) type IssuerClaims = Claims<IgnoredAny>;

/// All claims, for rules. A claim that cannot be represented, such as the number `1e999`, is null and matches no rule.
pub(super) fn all_claims(json: &[u8]) -> Result<Map<String, Value>, ClaimsMistake> {
    let claims: BTreeMap<String, &RawValue> =
        serde_json::from_slice(json).map_err(|_other| ClaimsMistake::Malformed)?;
    let value = |raw: &RawValue| serde_json::from_str(raw.get()).unwrap_or(Value::Null);
    let claims = claims.into_iter();
    Ok(claims.map(|(name, raw)| (name, value(raw))).collect())
}

#[derive(Deserialize)]
#[serde(untagged)]
enum AudienceClaim {
    One(String),
    Several(Vec<String>),
}

/// Verified claims.
pub(crate) struct Verified<Access = TokenAccess> {
    pub(crate) user: Option<String>,
    pub(crate) access: Access,
}

impl<Access: DeserializeOwned + Default> Claims<Access> {
    pub(crate) fn parse(encoded: &str) -> Result<Self, ClaimsMistake> {
        let json = object(encoded).map_err(|_other| ClaimsMistake::Malformed)?;
        serde_json::from_slice(&json).map_err(|_other| ClaimsMistake::Malformed)
    }

    pub(crate) fn verify(
        self,
        issuer: &str,
        service: &str,
        now: SystemTime,
    ) -> Result<Verified<Access>, ClaimsMistake> {
        if self.iss != issuer {
            return Err(ClaimsMistake::Issuer);
        }
        let is_for_this = match &self.aud {
            AudienceClaim::One(one) => one == service,
            AudienceClaim::Several(all) => all.iter().any(|one| one == service),
        };
        if !is_for_this {
            return Err(ClaimsMistake::Audience);
        }
        let now = seconds(now);
        if now > self.exp + LEEWAY {
            return Err(ClaimsMistake::Expired);
        }
        if self.nbf.is_some_and(|nbf| now < nbf - LEEWAY) {
            return Err(ClaimsMistake::NotYet);
        }
        Ok(Verified {
            // For anonymous pulls, token servers issue tokens without a subject.
            user: self.sub.filter(|user| !user.is_empty()),
            access: self.access.unwrap_or_default(),
        })
    }
}

fn seconds(time: SystemTime) -> f64 {
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => since.as_secs_f64(),
        Err(before) => -before.duration().as_secs_f64(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use proptest::prelude::*;
    use roadstead_config::AccessAction;

    use super::*;
    use crate::access::Resource;

    fn check(json: &str, now: u64) -> Result<Verified, ClaimsMistake> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now);
        Claims::<TokenAccess>::parse(&URL_SAFE_NO_PAD.encode(json))?.verify("auth", "reg", now)
    }

    fn mistake(json: &str, now: u64) -> ClaimsMistake {
        check(json, now).err().unwrap()
    }

    #[test]
    fn issuer_audience_and_times_are_verified() {
        let good = r#"{"iss":"auth","aud":"reg","exp":1000,"nbf":500}"#;
        assert!(check(good, 700).is_ok() && check(good, 1060).is_ok() && check(good, 440).is_ok());
        assert_eq!(mistake(good, 1061), ClaimsMistake::Expired);
        assert_eq!(mistake(good, 439), ClaimsMistake::NotYet);
        let listed = r#"{"iss":"auth","aud":["other","reg"],"exp":1000.5}"#;
        assert!(check(listed, 700).is_ok());
        let mistakes = [
            (
                r#"{"iss":"auth","aud":"other","exp":1000}"#,
                ClaimsMistake::Audience,
            ),
            (
                r#"{"iss":"auth","aud":[],"exp":1000}"#,
                ClaimsMistake::Audience,
            ),
            (
                r#"{"iss":"Auth","aud":"reg","exp":1000}"#,
                ClaimsMistake::Issuer,
            ),
            (
                r#"{"iss":"auth","aud":"reg","exp":-1e300}"#,
                ClaimsMistake::Expired,
            ),
        ];
        for (json, expected) in mistakes {
            assert_eq!(mistake(json, 700), expected, "{json}");
        }
    }

    #[test]
    fn malformed_claims_are_refused() {
        let malformed = [
            r#"{"iss":"auth","aud":"reg"}"#,
            r#"{"iss":"auth","exp":1000}"#,
            r#"{"aud":"reg","exp":1000}"#,
            r#"{"iss":"auth","aud":"reg","exp":"1000"}"#,
            r#"{"iss":"auth","aud":"reg","exp":null}"#,
            r#"{"iss":"auth","aud":"reg","exp":1000,"exp":2000}"#,
            r#"{"iss":"auth","aud":"x","exp":1000,"aud":"reg"}"#,
            r#"{"iss":["auth"],"aud":"reg","exp":1000}"#,
            r#"{"iss":"auth","aud":"reg","exp":1000,"access":{"type":"repository"}}"#,
            r#"{"iss":"auth","aud":"reg","exp":1000,"access":"all"}"#,
            r#"{"iss":"auth","aud":"reg","exp":1000,"access":[{"type":"repository","name":"a","name":"b"}]}"#,
            r#"["auth","u","reg",1000]"#,
        ];
        for json in malformed {
            assert_eq!(mistake(json, 700), ClaimsMistake::Malformed, "{json}");
        }
    }

    #[test]
    fn access_needs_type_name_and_action() {
        let json = r#"{"iss":"auth","aud":"reg","exp":1000,"sub":"ann","jti":"x","iat":1,"access":[
            {"type":"repository","name":"a","actions":["pull"]},
            {"type":"repository","class":"plugin","name":"a","actions":["push"]},
            {"type":"repository(plugin)","name":"p","actions":["pull"]},
            {"type":"repository","name":"all","actions":["*"]},
            {"type":"repository","name":"none"},
            {"type":"repository","name":"catalog","actions":["*"]}]}"#;
        let verified = check(json, 700).unwrap();
        assert_eq!(verified.user.as_deref(), Some("ann"));
        let allows = |name: &str, action| {
            let resource = Resource::Repository(name.parse().unwrap());
            verified.access.allows(&resource, action)
        };
        assert!(
            allows("a", AccessAction::Pull)
                && allows("a", AccessAction::Push)
                && allows("p", AccessAction::Pull)
        );
        assert!(allows("all", AccessAction::Delete) && !allows("a", AccessAction::Delete));
        assert!(!allows("none", AccessAction::Pull) && !allows("b", AccessAction::Pull));
        assert!(
            !verified
                .access
                .allows(&Resource::Catalog, AccessAction::Catalog)
        );
    }

    #[test]
    fn a_claim_that_cannot_be_represented_leaves_the_others() {
        let all = all_claims(br#"{"a":1e999,"b":"\ud800","c":"x"}"#).unwrap();
        assert!(all["a"].is_null() && all["b"].is_null() && all["c"] == "x");
    }

    #[test]
    fn a_token_may_have_no_subject() {
        for json in [
            r#"{"iss":"auth","aud":"reg","exp":1000,"sub":"","access":null}"#,
            r#"{"iss":"auth","aud":"reg","exp":1000}"#,
        ] {
            assert_eq!(check(json, 700).unwrap().user, None);
        }
    }

    proptest! {
        #[test]
        fn no_claims_panic(json in any::<String>(), number in any::<f64>(), now in any::<u32>()) {
            drop(check(&json, 700));
            let json = format!(r#"{{"iss":"auth","aud":"reg","exp":{number},"nbf":{number}}}"#);
            drop(check(&json, now.into()));
        }
    }
}
