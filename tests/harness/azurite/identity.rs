//! Microsoft Entra ID, and the service that gives tokens to a machine with a managed identity, for one test.

use jsonwebtoken::{EncodingKey, Header, encode};
use roadstead_mock_http::{MockServer, Request, Response};
use serde_json::json;

/// The tenant, an application in it, and the application's secret.
pub const TENANT: &str = "a-tenant";
pub const CLIENT: &str = "an-application";
pub const SECRET: &str = "a-secret~of.the-tests";
/// The token that Kubernetes gives to a pod with this application as its identity.
pub const POD_TOKEN: &str = "a-token-of-the-pod";

/// 2100: tokens of tests do not expire.
const EXPIRY: u64 = 4_102_444_800;

/// A server that gives tokens for [`Azurite::with_tokens`](super::Azurite::with_tokens). Dropping it ends it.
#[derive(Debug)]
pub struct Identity {
    server: MockServer,
}

impl Identity {
    #[track_caller]
    pub fn start() -> Self {
        Self {
            server: MockServer::start(answer),
        }
    }

    /// The URL of Entra ID, for `AZURE_AUTHORITY_HOST`.
    pub fn authority(&self) -> String {
        format!("http://{}/", self.server.addr())
    }

    /// The URL for machines, for `IDENTITY_ENDPOINT`.
    pub fn endpoint(&self) -> String {
        format!("http://{}/machine", self.server.addr())
    }
}

fn answer(request: &Request) -> Response {
    let field = |name| request.field(name).unwrap_or_default();
    let is_allowed = match (request.method.as_str(), request.path()) {
        ("GET", "/machine") => {
            field("resource").starts_with("https://storage.azure.com")
                && request.header("metadata") == Some("true")
        }
        ("POST", path) => {
            path == format!("/{TENANT}/oauth2/v2.0/token")
                && field("scope") == "https://storage.azure.com/.default"
                && field("client_id") == CLIENT
                && (field("client_secret") == SECRET || field("client_assertion") == POD_TOKEN)
        }
        _ => false,
    };
    if !is_allowed {
        return Response::json(401, json!({"error": "invalid_client"}));
    }
    let claims = json!({
        "aud": "https://storage.azure.com",
        "iss": "https://sts.windows.net/a-tenant/",
        "iat": 0, "nbf": 0, "exp": EXPIRY,
        "oid": "an-object", "tid": TENANT,
    });
    // Azurite does not verify signatures.
    let token = encode(
        &Header::default(),
        &claims,
        &EncodingKey::from_secret(b"any").expect("a key"),
    );
    let token = token.expect("a token");
    let answer = json!({
        "access_token": token, "token_type": "Bearer",
        "expires_in": 3600, "expires_on": EXPIRY.to_string(),
    });
    Response::json(200, &answer)
}
