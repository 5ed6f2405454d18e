//! Measures the page for browsers in a directory with many tags and repositories: `cargo run --release -p
//! roadstead-web --example page_times -- [COUNT]`. The default of 100,000 takes about 6 GB in `TMPDIR`.

#![expect(clippy::print_stdout, reason = "prints its measurements")]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::Request;
use roadstead_api::{ApiService, Health, HttpOptions, Registry, RequestTelemetry};
use roadstead_auth::{AuthOptions, Authenticator};
use roadstead_config::{AuthSettings, Config};
use roadstead_content::Content;
use roadstead_http_server::Readiness;
use roadstead_http_server::RequestHandle;
use roadstead_jobs::Jobs;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_mirror::Upstreams;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::{FilesystemDriver, StorePath, layout};
use roadstead_telemetry::metrics::{Metrics, RetentionMetrics};
use roadstead_util::system_clock;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Each row of a page has another image.
const IMAGES: usize = 1000;

/// The views of a page take ten seconds or more, so that remembered lists expire among them.
const VIEWS: usize = 50;
const PAUSE: Duration = Duration::from_millis(200);

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome<()> {
    let count: usize = std::env::args()
        .nth(1)
        .map_or(Ok(100_000), |it| it.parse())?;
    let root = tempfile::tempdir()?;
    fill(root.path(), count)?;
    let service = serve(root.path()).await?;
    println!("{count} tags in tags, and {count} repositories in apps/");
    let middle = count / 2;
    for path in [
        "/ui/tags".to_owned(),
        format!("/ui/tags?from={}", IMAGES / 2),
        "/ui/".to_owned(),
        "/ui/apps/".to_owned(),
        format!("/ui/apps/?after=apps/app{middle:06}"),
    ] {
        let (first, rows) = view(&service, &path).await?;
        let mut times = Vec::new();
        for _ in 0..VIEWS {
            sleep(PAUSE).await;
            times.push(view(&service, &path).await?.0);
        }
        times.sort_unstable();
        let (median, slowest) = (times[VIEWS / 2], times[VIEWS - 1]);
        println!(
            "{path:32} {rows:3} rows: first {first:.1?}, then median {median:.1?}, slowest {slowest:.1?}"
        );
    }
    Ok(())
}

/// Stores images without layers, like another registry.
fn fill(root: &Path, count: usize) -> Outcome<()> {
    let tags: Name = "tags".parse()?;
    let mut images = Vec::new();
    for n in 0..IMAGES {
        let config =
            json!({"os": "linux", "architecture": "amd64", "author": n.to_string()}).to_string();
        let digest = blob(root, &config)?;
        write(
            root,
            &layout::layer_link(&tags, &digest),
            &digest.to_string(),
        )?;
        let manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "layers": [],
            "config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest.to_string(), "size": config.len()},
        });
        images.push(blob(root, &manifest.to_string())?);
    }
    for (n, digest) in (0..count).zip(images.iter().cycle()) {
        let (tag, link) = (format!("v{n}").parse()?, digest.to_string());
        for name in [&tags, &format!("apps/app{n:06}").parse()?] {
            write(root, &layout::revision_link(name, digest), &link)?;
            write(root, &layout::tag_current(name, &tag), &link)?;
        }
    }
    Ok(())
}

fn blob(root: &Path, content: &str) -> Outcome<Digest> {
    let digest = Digest::of(Algorithm::Sha256, content.as_bytes());
    write(root, &layout::blob_data(&digest), content)?;
    Ok(digest)
}

fn write(root: &Path, path: &StorePath, content: &str) -> Outcome<()> {
    let path = root.join(path.relative());
    std::fs::create_dir_all(path.parent().unwrap_or(root))?;
    Ok(std::fs::write(path, content)?)
}

async fn serve(root: &Path) -> Outcome<ApiService> {
    let store = Arc::new(FilesystemDriver::open(root)?);
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock())?);
    let mut config = Config::default();
    config.ui.enabled = true;
    let content = Content::open(store, metadata, config).await?;
    let registry = Registry::new(
        content,
        &Upstreams::default(),
        RetentionMetrics::default(),
        None,
    )
    .await;
    let metrics = Metrics::new("page", SystemTime::UNIX_EPOCH);
    let drain = CancellationToken::new();
    let jobs = Jobs::new(&registry.content, &registry.mirrors, &metrics, &drain);
    let options = HttpOptions {
        authenticator: Authenticator::build(AuthOptions::from(AuthSettings::None)).await?,
        headers: Vec::new(),
        health: Health::default(),
        readiness: Readiness::new(drain, None),
        receipts: None,
        telemetry: RequestTelemetry::new(Some(metrics), None),
        commands: jobs.dispatcher,
    };
    let web = roadstead_web::Web::new(&registry, None);
    Ok(ApiService::new(Arc::new(registry), options, Some(web)))
}

/// The time until the last byte of a page, and its rows.
async fn view(service: &ApiService, path: &str) -> Outcome<(Duration, usize)> {
    let request = Request::get(path)
        .header("host", "localhost")
        .body(Body::empty())?;
    let began = Instant::now();
    let answer = service.respond(request, RequestHandle::default()).await?;
    assert_eq!(answer.status(), 200, "{path}");
    let html = axum::body::to_bytes(answer.into_body(), 64 << 20).await?;
    let took = began.elapsed();
    Ok((took, str::from_utf8(&html)?.matches("scope=\"row").count()))
}
