//! Requests to the issuers of tokens.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use http::{HeaderMap, HeaderValue, header};
use roadstead_config::IssuerConnection;
use roadstead_http_client::{Client, ClientOptions, ServerUrl, TlsTrust};
use zeroize::Zeroizing;

use super::claim_values::quoted;
use crate::MAX_HEADER;
use crate::error::TokenMistake;

/// The path of an issuer's metadata below its URL.
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A client for an issuer. It follows no redirects: another server is another authority to trust.
#[derive(Debug, Clone)]
pub(crate) struct IssuerClient {
    pub(crate) http: Client,
    pub(super) token_file: Option<PathBuf>,
}

impl IssuerClient {
    /// Reads the files of the settings. Blocks.
    pub(crate) fn new(connection: &IssuerConnection) -> Result<Self, TokenMistake> {
        let trust = match &connection.ca_cert {
            Some(file) => TlsTrust::system_and(file)
                .map_err(|error| TokenMistake::File(format!("cacert: {error}")))?,
            None => TlsTrust::system(),
        };
        if let Some(file) = &connection.token_file {
            bearer(file).map_err(TokenMistake::File)?;
        }
        Ok(Self {
            http: Client::new(&ClientOptions {
                tunnel_http: true,
                ..ClientOptions::new(trust)
            }),
            token_file: connection.token_file.clone(),
        })
    }

    /// The headers of a request for keys. The token is read each time: Kubernetes replaces it every hour.
    pub(super) async fn headers(&self) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        if let Some(file) = self.token_file.clone() {
            let read = tokio::task::spawn_blocking(move || bearer(&file)).await;
            headers.insert(
                header::AUTHORIZATION,
                read.map_err(|error| error.to_string())??,
            );
        }
        Ok(headers)
    }
}

fn bearer(file: &Path) -> Result<HeaderValue, String> {
    let unusable = |reason: &str| format!("tokenfile: {}: {reason}", file.display());
    let mut content = Zeroizing::new(Vec::new());
    File::open(file)
        .and_then(|file| file.take(MAX_HEADER as u64).read_to_end(&mut content))
        .map_err(|error| unusable(&error.to_string()))?;
    let token = content.trim_ascii();
    let is_token = !token.is_empty() && token.iter().all(u8::is_ascii_graphic);
    let value = HeaderValue::from_bytes(&[b"Bearer ".as_slice(), token].concat()).ok();
    let mut value = value
        .filter(|_| is_token && content.len() < MAX_HEADER)
        .ok_or_else(|| unusable("it must contain one token and nothing else"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// The URL of an issuer's metadata.
pub(crate) fn discovery_url(
    issuer: &str,
    connection: &IssuerConnection,
) -> Result<ServerUrl, &'static str> {
    let below = |url: &str| ServerUrl::parse(&format!("{}{DISCOVERY}", url.trim_end_matches('/')));
    match &connection.discovery {
        Some(url) if url.as_str().ends_with('/') => below(url.as_str()),
        Some(url) => ServerUrl::parse(url.as_str()),
        None => below(issuer),
    }
}

/// The cause and the remedy for metadata that names another issuer than the configured one.
pub(crate) fn other_issuer(named: &str) -> String {
    let remedy = if named.contains("{tenantid}") {
        "that stands for every tenant of Entra ID; write the ID of your tenant in issuer"
    } else {
        "write exactly that in issuer, and the URL of the openid-configuration in discovery if it is not below that"
    };
    format!("it names another issuer, {}: {remedy}", quoted(named))
}
