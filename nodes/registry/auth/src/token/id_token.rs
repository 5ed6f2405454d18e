//! The ID token of a login at an OIDC provider (OIDC Core 1.0, section 3.1.3.7).

use std::time::SystemTime;

use roadstead_http_client::ServerUrl;
use serde_json::{Map, Value};

use super::claims::{ClaimsMistake, IssuerClaims, all_claims};
use super::header::{Compact, object};
use super::issuer::IssuerClient;
use super::remote_key_set::RemoteKeySet;
use super::{KeySetSource, TokenRefusal};

/// Google documents both as the claim `iss` of its tokens.
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

#[derive(Debug)]
pub(crate) struct IdTokenVerifier {
    issuer: String,
    client_id: String,
    keys: KeySetSource,
}

impl IdTokenVerifier {
    pub(crate) async fn check_keys(&self) {
        self.keys.check().await;
    }

    pub(crate) fn new(
        issuer: &str,
        client_id: &str,
        discovery: ServerUrl,
        client: IssuerClient,
    ) -> Self {
        Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            keys: KeySetSource::Url(RemoteKeySet::of_issuer(issuer, discovery, client)),
        }
    }

    /// The claims of a valid token, with `sub` among them. The error repeats only its issuer or audience.
    pub(crate) async fn verify(
        &self,
        token: &str,
        nonce: &str,
        now: SystemTime,
    ) -> Result<Map<String, Value>, TokenRefusal> {
        let compact = Compact::parse(token.as_bytes())?;
        self.keys.check_signature(&compact).await?;
        let claims = all_claims(&object(compact.claims)?)?;
        let [google, short] = GOOGLE;
        let is_short = self.issuer == google && claims.get("iss").is_some_and(|it| it == short);
        let issuer = if is_short { short } else { &self.issuer };
        let verified = IssuerClaims::parse(compact.claims)?.verify(issuer, &self.client_id, now);
        let verified = verified.map_err(|mistake| TokenRefusal::naming_claim(mistake, &compact))?;
        if verified.user.is_none() {
            return Err(ClaimsMistake::Malformed.into());
        }
        // A token for several audiences must name the client that asked for it.
        let is_for_this_client = match (claims.get("azp"), claims.get("aud")) {
            (Some(party), _) => *party == self.client_id,
            (None, Some(Value::Array(audiences))) => audiences.len() == 1,
            (None, _) => true,
        };
        if !is_for_this_client {
            return Err(ClaimsMistake::Audience.into());
        }
        if claims.get("nonce").is_none_or(|signed| signed != nonce) {
            return Err(TokenRefusal::Nonce);
        }
        Ok(claims)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::IssuerConnection;
    use roadstead_mock_http::{MockServer, Response};
    use serde_json::json;

    use super::super::algorithm::SignatureAlgorithm;
    use super::super::identity_rules::tests::provider;
    use super::super::test_keys::{NOW, Signer, now};
    use super::*;
    use crate::OidcError;
    use crate::token::discovery_url;

    fn verifier(issuer: &str, reached_at: &str) -> IdTokenVerifier {
        let connection = IssuerConnection::default();
        let discovery = discovery_url(reached_at, &connection).unwrap();
        IdTokenVerifier::new(
            issuer,
            "registry",
            discovery,
            IssuerClient::new(&connection).unwrap(),
        )
    }

    #[tokio::test]
    async fn only_google_may_leave_out_the_scheme_of_its_name() {
        let signer = Signer::new(SignatureAlgorithm::ES256);
        for (host, is_valid) in [(GOOGLE[1], true), ("id.example", false)] {
            let keys = json!([signer.jwk("k")]);
            let provider = MockServer::start(move |request| {
                let own = format!("http://{}/keys", request.header("host").unwrap());
                Response::json(
                    200,
                    json!({"issuer": format!("https://{host}"), "jwks_uri": own, "keys": keys}),
                )
            });
            let claims =
                json!({"iss": host, "aud": "registry", "sub": "1", "exp": NOW + 60, "nonce": "n"});
            let token = signer.sign(&json!({"alg": "ES256", "kid": "k"}), &claims);
            let verifier = verifier(&format!("https://{host}"), &provider.url());
            assert_eq!(verifier.verify(&token, "n", now()).await.is_ok(), is_valid);
        }
    }

    #[tokio::test]
    async fn only_a_token_of_the_provider_for_this_client_and_login_is_valid() {
        let [signer, other] = [SignatureAlgorithm::ES256; 2].map(Signer::new);
        let provider = provider(&signer);
        let issuer = provider.url();
        let verifier = verifier(&issuer, &issuer);
        let verify = async |signer: &Signer, claim: &str, value: Value| {
            let mut claims = json!({"iss": issuer, "aud": "registry", "sub": "1", "exp": NOW + 60, "nonce": "n"});
            claims[claim] = value;
            let token = signer.sign(&json!({"alg": "ES256", "kid": "k"}), &claims);
            verifier
                .verify(&token, "n", now())
                .await
                .map_err(OidcError::from)
        };
        verify(&signer, "azp", json!("registry")).await.unwrap();
        for (signer, claim, value, reason) in [
            (&other, "sub", json!("1"), "signature"),
            (&signer, "iss", json!("https://other.example"), "issuer"),
            (&signer, "aud", json!("other"), "audience"),
            (&signer, "aud", json!(["registry", "other"]), "audience"),
            (&signer, "azp", json!("other"), "audience"),
            (&signer, "exp", json!(NOW - 600), "expired"),
            (&signer, "sub", json!(""), "claims"),
            (&signer, "nonce", json!("other"), "nonce"),
            (&signer, "nonce", Value::Null, "nonce"),
        ] {
            let refused = verify(signer, claim, value).await.unwrap_err();
            assert!(refused.to_string().contains(reason), "{claim}: {refused}");
            assert!(!refused.is_outage(), "{claim}: {refused}");
        }
    }

    #[tokio::test]
    async fn a_provider_without_keys_is_an_outage() {
        let signer = Signer::new(SignatureAlgorithm::ES256);
        let provider = provider(&signer);
        // The provider has no metadata there.
        let issuer = format!("{}/missing", provider.url());
        let claims =
            json!({"iss": issuer, "aud": "registry", "sub": "1", "exp": NOW + 60, "nonce": "n"});
        let token = signer.sign(&json!({"alg": "ES256", "kid": "k"}), &claims);
        let verifier = verifier(&issuer, &issuer);
        let refused = OidcError::from(verifier.verify(&token, "n", now()).await.unwrap_err());
        assert!(refused.is_outage(), "{refused}");
    }
}
