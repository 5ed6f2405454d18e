//! Google's exchange of tokens for workload identity federation, for one test.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_mock_http::{MockServer, Request, Response};
use serde_json::json;

/// The token of the other provider.
pub const SUBJECT_TOKEN: &str = "a-token-of-another-provider";
const AUDIENCE: &str =
    "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/a/providers/b";

/// A server that exchanges [`SUBJECT_TOKEN`] for a token of a service account. Dropping it ends it.
#[derive(Debug)]
pub struct TokenExchange {
    server: MockServer,
    exchanged: Arc<AtomicUsize>,
}

impl TokenExchange {
    #[track_caller]
    pub fn start() -> Self {
        let exchanged = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&exchanged);
        let server = MockServer::start(move |request| {
            let answer = answer(request).unwrap_or_else(|| {
                let refusal = json!({"error": "invalid_grant"});
                Response::json(400, &refusal)
            });
            if request.path().contains("serviceAccounts") {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            answer
        });
        Self { server, exchanged }
    }

    /// How often a token of the service account was asked for.
    pub fn exchanged(&self) -> usize {
        self.exchanged.load(Ordering::Relaxed)
    }

    /// Writes a login of the type `external_account`, for `GOOGLE_APPLICATION_CREDENTIALS`.
    pub fn write_login(&self, file: &Path, subject_token: &Path) {
        let url = format!("http://{}", self.server.addr());
        let login = json!({
            "type": "external_account",
            "audience": AUDIENCE,
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": format!("{url}/v1/token"),
            "credential_source": {
                "file": subject_token,
                "format": {"type": "json", "subject_token_field_name": "token"},
            },
            "service_account_impersonation_url":
                format!("{url}/v1/projects/-/serviceAccounts/registry@tests.iam.gserviceaccount.com:generateAccessToken"),
        });
        std::fs::write(file, login.to_string()).expect("a file");
    }
}

/// `None` for a refusal.
fn answer(request: &Request) -> Option<Response> {
    let is = |name, value: &str| request.fields(name).iter().any(|field| field == value);
    if request.path().ends_with(":generateAccessToken") {
        let is_known = request.header("authorization") == Some("Bearer federated");
        let token = json!({"accessToken": "of-the-account", "expireTime": "2100-01-01T00:00:00Z"});
        return is_known.then(|| Response::json(200, &token));
    }
    let is_valid = is("subject_token", SUBJECT_TOKEN)
        && is("audience", AUDIENCE)
        && is("subject_token_type", "urn:ietf:params:oauth:token-type:jwt")
        && is(
            "grant_type",
            "urn:ietf:params:oauth:grant-type:token-exchange",
        );
    let token = json!({"access_token": "federated", "expires_in": 3600, "token_type": "Bearer"});
    is_valid.then(|| Response::json(200, &token))
}
