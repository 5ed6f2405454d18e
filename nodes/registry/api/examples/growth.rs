//! Measures responses whose time could grow with the number of stored images: the catalog with many access rules, for a
//! user who may see one repository, and the referrers of a manifest after a push to a large repository: `cargo run
//! --release -p roadstead-api --example growth -- [REPOSITORIES [RULES [MANIFESTS]]]`.

#![expect(clippy::print_stdout, reason = "prints its measurements")]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::{Request, StatusCode};
use roadstead_api::{ApiService, Health, HttpOptions, Registry, RequestTelemetry};
use roadstead_auth::{AuthOptions, Authenticator};
use roadstead_config::{AccessAction, AccessRule, AccessSettings, AuthSettings, Config};
use roadstead_content::Content;
use roadstead_http_server::Readiness;
use roadstead_http_server::RequestHandle;
use roadstead_jobs::Jobs;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_mirror::Upstreams;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{FilesystemDriver, layout};
use roadstead_telemetry::metrics::{Metrics, RetentionMetrics};
use roadstead_util::system_clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Anonymous clients may pull from it.
const REPOSITORY: &str = "group0/app0";

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut arguments = std::env::args().skip(1);
    let mut number = |usual: usize| arguments.next().map_or(Ok(usual), |it| it.parse());
    let (repositories, rules, manifests) = (number(100_000)?, number(1_000)?, number(100_000)?);
    let root = tempfile::tempdir()?;
    for n in 0..repositories {
        let path = format!(
            "docker/registry/v2/repositories/group{}/app{n}/_manifests/revisions",
            n % 100
        );
        std::fs::create_dir_all(root.path().join(path))?;
    }
    let service = serve(root.path(), rules).await?;
    let (took, listed) = ask(&service, "GET", "/v2/_catalog", None).await?;
    println!("{repositories} repositories, {rules} rules: the catalogue  {took:?}");
    assert!(listed.contains(REPOSITORY), "{listed}");

    let subject = Digest::of(Algorithm::Sha256, b"subject");
    for n in 0..manifests {
        store(root.path(), &index(&n.to_string()))?;
    }
    let path = format!("/v2/{REPOSITORY}/referrers/{subject}");
    for what in ["the first referrers", "after a push", "after another"] {
        let (took, _) = ask(&service, "GET", &path, None).await?;
        println!("{manifests} manifests: {what}  {took:?}");
        push(&service, what).await?;
    }
    Ok(())
}

async fn serve(root: &Path, rules: usize) -> Outcome<ApiService> {
    let store = Arc::new(FilesystemDriver::open(root)?);
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock())?);
    let content = Content::open(store, metadata, Config::default()).await?;
    let registry = Registry::new(
        content,
        &Upstreams::default(),
        RetentionMetrics::default(),
        None,
    )
    .await;
    let rule = |n: usize| AccessRule {
        repositories: vec![format!("**/app{n}")],
        anonymous: n == 0,
        users: vec![format!("user{n}")],
        actions: vec![AccessAction::Pull, AccessAction::Push],
        ..AccessRule::default()
    };
    let mut options = AuthOptions::from(AuthSettings::Htpasswd {
        realm: "growth".to_owned(),
        path: root.join("htpasswd"),
    });
    options.access = Some(AccessSettings {
        rules: (0..rules).map(rule).collect(),
        ..AccessSettings::default()
    });
    let metrics = Metrics::new("growth", SystemTime::UNIX_EPOCH);
    let drain = CancellationToken::new();
    let jobs = Jobs::new(&registry.content, &registry.mirrors, &metrics, &drain);
    let options = HttpOptions {
        authenticator: Authenticator::build(options).await?,
        headers: Vec::new(),
        health: Health::default(),
        readiness: Readiness::new(drain, None),
        receipts: None,
        telemetry: RequestTelemetry::new(Some(metrics), None),
        commands: jobs.dispatcher,
    };
    Ok(ApiService::new(Arc::new(registry), options, None))
}

/// An index without children, with this annotation.
fn index(text: &str) -> String {
    format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"text":"{text}"}}}}"#)
}

/// Stores an index like another registry.
fn store(root: &Path, index: &str) -> Outcome<()> {
    let (name, digest) = (
        REPOSITORY.parse()?,
        Digest::of(Algorithm::Sha256, index.as_bytes()),
    );
    let link = digest.to_string();
    for (path, content) in [
        (layout::blob_data(&digest), index),
        (layout::revision_link(&name, &digest), &link),
    ] {
        let path = root.join(path.relative());
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::write(path, content)?;
    }
    Ok(())
}

async fn push(service: &ApiService, text: &str) -> Outcome<()> {
    let path = format!("/v2/{REPOSITORY}/manifests/latest");
    ask(service, "PUT", &path, Some(index(text))).await?;
    Ok(())
}

async fn ask(
    service: &ApiService,
    method: &str,
    path: &str,
    body: Option<String>,
) -> Outcome<(Duration, String)> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", "localhost")
        .body(body.map_or_else(Body::empty, Body::from))?;
    let began = Instant::now();
    let answer = service.respond(request, RequestHandle::default()).await?;
    let took = began.elapsed();
    let expected = if method == "PUT" {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    assert_eq!(answer.status(), expected, "{path}");
    let bytes = axum::body::to_bytes(answer.into_body(), 64 << 20).await?;
    Ok((took, String::from_utf8(bytes.into())?))
}
