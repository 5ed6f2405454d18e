//! Pulls from small servers that behave as public registries do, or worse.

mod blobs;
mod helpers;
mod listings;
mod logins;
mod manifests;
mod redirects;
mod tokens;

use std::sync::LazyLock;
use std::time::Duration;

use roadstead_config::{AnonymousPulls, MirrorCredentials, MirrorSettings, Secret};
use roadstead_mock_http::{MockServer, Request, Response};
use roadstead_oci::{Algorithm, Digest, Name, Reference};

use crate::{PullError, PullIdentity, UpstreamRegistry};

/// The type of [`MANIFEST`].
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = r#"{"schemaVersion":2,"manifests":[]}"#;

/// Settings for this server without a login.
fn settings(url: &str) -> MirrorSettings {
    MirrorSettings {
        prefix: None,
        namespaces: Vec::new(),
        remote_url: url.parse().unwrap(),
        credentials: MirrorCredentials::Anonymous,
        repositories: Vec::new(),
        anonymous: AnonymousPulls::All,
        freshness: Duration::ZERO,
        delay: Duration::ZERO,
        ttl: None,
        cache_write_timeout: Duration::from_mins(5),
        max_size: None,
        pinned: Vec::new(),
        bandwidth: None,
        realms: Vec::new(),
        ca_cert: None,
        identity: None,
    }
}

fn password(username: &str, password: &str) -> MirrorCredentials {
    MirrorCredentials::Password {
        username: username.to_owned(),
        password: Secret::from(password.to_owned()).into(),
    }
}

fn registry(server: &MockServer) -> UpstreamRegistry {
    UpstreamRegistry::new(&settings(&server.url())).unwrap()
}

fn registry_with(server: &MockServer, credentials: MirrorCredentials) -> UpstreamRegistry {
    let settings = MirrorSettings {
        credentials,
        ..settings(&server.url())
    };
    UpstreamRegistry::new(&settings).unwrap()
}

fn name() -> &'static Name {
    static NAME: LazyLock<Name> = LazyLock::new(|| "library/nginx".parse().unwrap());
    &NAME
}

fn tag() -> &'static Reference {
    static TAG: LazyLock<Reference> = LazyLock::new(|| "latest".parse().unwrap());
    &TAG
}

fn digest(content: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, content)
}

/// Resolves `library/nginx:latest` with the login.
async fn resolve(registry: &UpstreamRegistry) -> Result<Digest, PullError> {
    resolve_as(registry, PullIdentity::Configured).await
}

async fn resolve_as(
    registry: &UpstreamRegistry,
    identity: PullIdentity,
) -> Result<Digest, PullError> {
    let resolved = registry.resolve(identity, name(), tag()).await?;
    Ok(resolved.digest)
}

/// The manifest, to `GET` and `HEAD`.
fn manifest() -> Response {
    Response::new(200)
        .body(MANIFEST)
        .header("content-type", INDEX)
        .header("docker-content-digest", digest(MANIFEST.as_bytes()))
}

/// Refuses a request, and names this server's own token server.
fn challenge(request: &Request) -> Response {
    let host = request.header("host").unwrap_or_default();
    let challenge = format!(
        "Bearer realm=\"http://{host}/token\",service=\"mock\",scope=\"repository:library/nginx:pull\""
    );
    Response::new(401).header("www-authenticate", challenge)
}

/// The header `Authorization`; empty without it.
fn authorization(request: &Request) -> &str {
    request.header("authorization").unwrap_or_default()
}

fn token(token: &str, expires_in: u64) -> Response {
    let document = format!(r#"{{"token":"{token}","expires_in":{expires_in}}}"#);
    Response::new(200).body(document)
}
