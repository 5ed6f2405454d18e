//! Logins that exchange one token for another: that of another provider for one of Google (workload identity federation,
//! AIP-4117), and that of any login for one of a service account (impersonation).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, request};
use object_store::CredentialProvider;
use object_store::gcp::{GcpCredential, GcpCredentialProvider};
use roadstead_objects::escaped;
use roadstead_pem::Contents;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::call::bearer;
use crate::client::CredentialsClient;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const USER_TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// Google's tokens are valid for an hour.
const RENEWED_AFTER: Duration = Duration::from_mins(50);
/// A token is sent again only while it is valid for a minute or more.
const MARGIN: Duration = Duration::from_mins(1);

/// A file of the type `external_account`.
#[derive(Deserialize)]
pub(super) struct FederatedAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    credential_source: TokenSource,
}

/// Where the other provider's token is.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum TokenSource {
    File {
        file: PathBuf,
        format: Option<TokenFormat>,
    },
    Url {
        url: String,
        #[serde(default)]
        headers: BTreeMap<String, String>,
        format: Option<TokenFormat>,
    },
}

/// A token in JSON, or without a name the whole text.
#[derive(Deserialize)]
struct TokenFormat {
    subject_token_field_name: Option<String>,
}

/// A login of the type `authorized_user`.
#[derive(Deserialize)]
pub(super) struct UserAccount {
    client_id: String,
    client_secret: String,
    refresh_token: String,
    token_uri: Option<String>,
}

/// The service account that a login acts as.
#[derive(Deserialize)]
pub(super) struct Impersonation {
    #[serde(rename = "service_account_impersonation_url")]
    url: String,
    /// Service accounts between the login and this one.
    delegates: Option<Vec<String>>,
}

impl Impersonation {
    pub(super) fn email(&self) -> &str {
        let account = self.url.rsplit('/').next().unwrap_or_default();
        account.split(':').next().unwrap_or_default()
    }

    /// Scheme and host of the service that gives the account's tokens, and so its signatures.
    pub(super) fn origin(&self) -> Option<String> {
        let url: http::Uri = self.url.parse().ok()?;
        Some(format!("{}://{}", url.scheme()?, url.authority()?))
    }
}

/// The proof for which Google gives a token.
pub(super) enum TokenGrant {
    External(FederatedAccount),
    User(UserAccount),
    Impersonated(GcpCredentialProvider, Impersonation),
}

/// Gets tokens, and renews them.
#[derive(derive_more::Debug)]
#[debug("FederatedLogin")]
pub(super) struct FederatedLogin {
    grant: TokenGrant,
    client: CredentialsClient,
    /// The last token, and the end of its use.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

impl FederatedLogin {
    pub(super) fn new(grant: TokenGrant, client: CredentialsClient) -> Self {
        Self {
            grant,
            client,
            token: Mutex::default(),
        }
    }

    async fn subject_token(&self, source: &TokenSource) -> Result<String, String> {
        let (text, format) = match source {
            TokenSource::File { file, format } => {
                let text = Contents::read(file).and_then(|contents| contents.text());
                (text.map_err(|error| error.to_string())?, format)
            }
            TokenSource::Url {
                url,
                headers,
                format,
            } => {
                let request = headers
                    .iter()
                    .fold(Request::get(url), |request, (name, value)| {
                        request.header(name, value)
                    });
                let answer = self.send(url, request, String::new()).await?;
                (String::from_utf8_lossy(&answer).into_owned(), format)
            }
        };
        let field = format
            .as_ref()
            .and_then(|format| format.subject_token_field_name.as_deref());
        match field {
            None => Ok(text.trim().to_owned()),
            Some(field) => member(text.as_bytes(), field),
        }
    }

    /// The new token, and how long it is valid.
    async fn exchange(&self) -> Result<(String, Duration), String> {
        match &self.grant {
            TokenGrant::External(account) => {
                let subject_token = self.subject_token(&account.credential_source).await?;
                let grant = "urn:ietf:params:oauth:grant-type:token-exchange";
                let kind = "urn:ietf:params:oauth:token-type:access_token";
                let form = [
                    ("grant_type", grant),
                    ("requested_token_type", kind),
                    ("audience", &account.audience),
                    ("scope", SCOPE),
                    ("subject_token_type", &account.subject_token_type),
                    ("subject_token", &subject_token),
                ];
                self.token_for(&account.token_url, &form).await
            }
            TokenGrant::User(user) => {
                let form = [
                    ("grant_type", "refresh_token"),
                    ("client_id", &user.client_id),
                    ("client_secret", &user.client_secret),
                    ("refresh_token", &user.refresh_token),
                ];
                let url = user.token_uri.as_deref().unwrap_or(USER_TOKEN_URL);
                self.token_for(url, &form).await
            }
            TokenGrant::Impersonated(source, Impersonation { url, delegates }) => {
                let token = source.get_credential().await;
                let token = token.map_err(|error| error.to_string())?;
                let token = bearer("gcs", &token.bearer);
                let token = token.map_err(|_shows_the_token| "the token is not valid")?;
                let request = Request::post(url).header(AUTHORIZATION, token);
                let request = request.header(CONTENT_TYPE, "application/json");
                let delegates = delegates.as_deref().unwrap_or_default();
                let body = json!({"scope": [SCOPE], "delegates": delegates}).to_string();
                let answer = self.send(url, request, body).await?;
                Ok((member(&answer, "accessToken")?, RENEWED_AFTER))
            }
        }
    }

    async fn token_for(
        &self,
        url: &str,
        form: &[(&str, &str)],
    ) -> Result<(String, Duration), String> {
        let field = |(name, value): &(&str, &str)| format!("{name}={}", escaped(value));
        let form: Vec<String> = form.iter().map(field).collect();
        let request = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let answer = self.send(url, request, form.join("&")).await?;
        let token = member(&answer, "access_token")?;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        let seconds = answer["expires_in"].as_u64().map(Duration::from_secs);
        Ok((token, seconds.unwrap_or(RENEWED_AFTER)))
    }

    async fn send(
        &self,
        url: &str,
        request: request::Builder,
        body: String,
    ) -> Result<Bytes, String> {
        let request = request
            .body(body)
            .map_err(|error| format!("{url}: {error}"))?;
        let answer = self.client.fetch(request).await;
        let answer = answer.map_err(|error| format!("{url}: {error}"))?;
        if !answer.status().is_success() {
            // The body may repeat the token.
            return Err(format!("{url} answered with {}", answer.status()));
        }
        Ok(answer.into_body())
    }
}

/// A text in a JSON object.
fn member(json: &[u8], name: &str) -> Result<String, String> {
    let json: Value = serde_json::from_slice(json).unwrap_or_default();
    let found = json[name].as_str().map(str::to_owned);
    found.ok_or_else(|| format!("the answer with the token has no {name}"))
}

#[async_trait]
impl CredentialProvider for FederatedLogin {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut known = self.token.lock().await;
        if let Some((token, until)) = &*known
            && Instant::now() < *until
        {
            return Ok(Arc::clone(token));
        }
        let exchanged = self.exchange().await;
        let (bearer, valid) = exchanged.map_err(|reason| object_store::Error::Generic {
            store: "GCS",
            source: reason.into(),
        })?;
        let token = Arc::new(GcpCredential { bearer });
        let until = Instant::now() + valid.saturating_sub(MARGIN);
        *known = Some((Arc::clone(&token), until));
        Ok(token)
    }
}
