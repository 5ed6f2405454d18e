//! Workload identity federation: Google exchanges a token of another provider for one of its own (AIP-4117).

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, request};
use object_store::CredentialProvider;
use object_store::gcp::GcpCredential;
use roadstead_objects::escaped;
use roadstead_pem::Contents;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::call::bearer;
use crate::client::CredentialsClient;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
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
    service_account_impersonation_url: Option<String>,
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

impl FederatedAccount {
    /// The service account that the login acts as. Only such an account can sign.
    pub(super) fn email(&self) -> Option<&str> {
        let url = self.service_account_impersonation_url.as_deref()?;
        let (_, account) = url.rsplit_once('/')?;
        Some(account.split(':').next().unwrap_or_default())
    }
}

/// Gets tokens, and renews them.
pub(super) struct FederatedLogin {
    account: FederatedAccount,
    client: CredentialsClient,
    /// The last token, and the end of its use.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

impl FederatedLogin {
    pub(super) fn new(account: FederatedAccount, client: CredentialsClient) -> Self {
        Self {
            account,
            client,
            token: Mutex::default(),
        }
    }

    async fn subject_token(&self) -> Result<String, String> {
        let (text, format) = match &self.account.credential_source {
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
        let FederatedAccount {
            audience,
            subject_token_type,
            token_url,
            service_account_impersonation_url,
            ..
        } = &self.account;
        let subject_token = self.subject_token().await?;
        let kind = "urn:ietf:params:oauth:token-type:access_token";
        let form = [
            (
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            ),
            ("requested_token_type", kind),
            ("audience", audience),
            ("scope", SCOPE),
            ("subject_token_type", subject_token_type),
            ("subject_token", &subject_token),
        ];
        let form = form.map(|(name, value)| format!("{name}={}", escaped(value)));
        let request = Request::post(token_url);
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let answer = self.send(token_url, request, form.join("&")).await?;
        let token = member(&answer, "access_token")?;
        let Some(url) = service_account_impersonation_url else {
            let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
            let seconds = answer["expires_in"].as_u64().map(Duration::from_secs);
            return Ok((token, seconds.unwrap_or(RENEWED_AFTER)));
        };
        let token = bearer("gcs", &token).map_err(|_shows_the_token| "the token is not valid")?;
        let request = Request::post(url).header(AUTHORIZATION, token);
        let request = request.header(CONTENT_TYPE, "application/json");
        let answer = self.send(url, request, json!({"scope": [SCOPE]}).to_string());
        Ok((member(&answer.await?, "accessToken")?, RENEWED_AFTER))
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

impl fmt::Debug for FederatedLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FederatedLogin")
            .field("audience", &self.account.audience)
            .finish_non_exhaustive()
    }
}
