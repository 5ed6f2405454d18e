//! `/auth/token`: the registry's own token service, for `access` rules that allow anonymous requests.
//!
//! `GET ?service=&scope=&account=` with or without `Authorization: Basic` follows the token specification; `POST` with
//! a form follows OAuth 2 (RFC 6749, section 4.3), which containerd tries first. `service` is ignored: a token only
//! identifies the user, and the rules are checked for each request. `scope` decides whether a client with a wrong password
//! can go on without one.

use axum::body::Body;
use http::{Method, Response, StatusCode, header};
use roadstead_auth::{IssuedToken, TokenCredentials, TokenService};
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_oci::ErrorCode;
use roadstead_util::TimeFormat;
use serde_json::{Value, json};

use crate::error::ErrorResponse;
use crate::query::Query;
use crate::request::ApiRequest;
use crate::responses::{json as json_answer, set};
use crate::route::TOKEN_PATH;
use crate::state::Api;
use crate::{authorize, responses};

const METHODS: &[Method] = &[Method::GET, Method::POST];

/// Length of a form: user, password, and the ignored scopes.
const FORM_BYTES: usize = 16 << 10;

/// Whether the request is for the token service. Without one, the path has no special meaning.
pub(crate) fn is_token_request(api: &Api, request: &ApiRequest) -> bool {
    request.path() == TOKEN_PATH && api.options.authenticator.token_service().is_some()
}

pub(crate) async fn answer(api: &Api, request: ApiRequest, body: Incoming) -> Response<Body> {
    let Some(service) = api.options.authenticator.token_service() else {
        return responses::page_not_found();
    };
    if request.method == Method::OPTIONS {
        return responses::options(METHODS);
    }
    if !METHODS.contains(&request.method) {
        return crate::error::method_not_allowed(METHODS);
    }
    let issued = if request.method == Method::POST {
        by_form(service, &request, body).await
    } else {
        let header = authorize::credentials(&request);
        let scopes: Vec<&str> = request
            .query
            .all("scope")
            .flat_map(str::split_whitespace)
            .collect();
        let login = TokenCredentials::Header(header.as_deref());
        let issued = service.issue_for(login, authorize::client(&request), &scopes);
        let issued = issued.await;
        issued.map_err(|denied| authorize::denial_response(&request, denied))
    };
    let mut response = match issued {
        Ok(issued) => json_answer(&document(&issued)),
        Err(failure) => failure.into_response(),
    };
    set(&mut response, header::CACHE_CONTROL, "no-store");
    response
}

async fn by_form(
    service: TokenService<'_>,
    request: &ApiRequest,
    body: Incoming,
) -> Result<IssuedToken, ErrorResponse> {
    let form = form(body, FORM_BYTES).await?;
    if form.get("grant_type") != Some("password") {
        let detail = "the only supported grant_type is password";
        return Err(
            ErrorResponse::new(ErrorCode::Unsupported, detail).with_status(StatusCode::BAD_REQUEST)
        );
    }
    let field = |name| form.get(name).unwrap_or_default();
    let login = TokenCredentials::Form {
        user: field("username"),
        password: field("password"),
    };
    let scopes: Vec<&str> = field("scope").split_whitespace().collect();
    let client = authorize::client(request);
    Ok(service.issue_for(login, client, &scopes).await?)
}

/// Reads the fields of a form of at most `limit` bytes.
pub async fn form(mut body: Incoming, limit: usize) -> Result<Query, ErrorResponse> {
    let mut whole = Vec::new();
    while let Some(piece) = body.next().await.map_err(RegistryError::from)? {
        if whole.len().saturating_add(piece.len()) > limit {
            let detail = format!("the form is larger than {limit} bytes");
            return Err(ErrorResponse::new(ErrorCode::SizeInvalid, detail)
                .with_status(StatusCode::PAYLOAD_TOO_LARGE));
        }
        whole.extend_from_slice(&piece);
    }
    // In a form, unlike in a query, a plus sign is a space.
    let text = String::from_utf8_lossy(&whole).replace('+', "%20");
    Ok(Query::parse(&text))
}

/// The token specification and OAuth 2 name the token differently, and clients read either name.
fn document(issued: &IssuedToken) -> Value {
    json!({
        "token": issued.token,
        "access_token": issued.token,
        "token_type": "Bearer",
        "expires_in": issued.expires_in.as_secs(),
        "issued_at": TimeFormat::Exact.of(issued.issued_at),
    })
}
