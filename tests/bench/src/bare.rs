//! The limits of a registry and a gateway that are built on hyper: servers that do only the work that none can avoid.
//!
//! They have no logs, logins, limits, timeouts or checks of their input, and listen only on the loopback address.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, Result};
use aws_lc_rs::digest::{Context, SHA256};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::Mutex;

use crate::{machine, seeds, server};

/// A gateway tells a node about the client in such headers, and the node reads them on the same processors.
const FORWARDING: [(&str, &str); 6] = [
    ("x-forwarded-for", "127.0.0.1"),
    ("x-real-ip", "127.0.0.1"),
    ("x-forwarded-proto", "http"),
    ("x-forwarded-host", "localhost"),
    ("forwarded", "for=127.0.0.1;proto=http;host=\"localhost\""),
    ("x-request-id", "00000000-0000-4000-8000-000000000000"),
];

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BareSettings {
    pub(crate) port: u16,
    pub(crate) root: String,
    /// With one, it passes requests on.
    pub(crate) upstream: Option<SocketAddr>,
    /// Whether it hashes what it passes on, as a mirror must before the last byte.
    pub(crate) hashes: bool,
}

/// Serves until the process is ended. Each connection stays on one thread.
pub(crate) fn serve(file: &Path) -> Result<()> {
    let settings: &BareSettings = Box::leak(serde_json::from_slice(&std::fs::read(file)?)?);
    std::env::set_current_dir(&settings.root)?;
    let listener = TcpListener::bind(server::local(settings.port))?;
    let mut workers = Vec::new();
    for _ in 0..machine::processors() {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        workers.push(runtime.handle().clone());
        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    }
    for (stream, worker) in listener.incoming().zip(workers.iter().cycle()) {
        worker.spawn(connection(stream?, settings));
    }
    Ok(())
}

async fn connection(stream: std::net::TcpStream, settings: &'static BareSettings) -> Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    let (stream, mut http) = (
        TokioIo::new(TcpStream::from_std(stream)?),
        http1::Builder::new(),
    );
    http.title_case_headers(true);
    let Some(upstream) = settings.upstream else {
        return Ok(http.serve_connection(stream, service_fn(answer)).await?);
    };
    let upstream = TokioIo::new(TcpStream::connect(upstream).await?);
    let (sender, driver) = hyper::client::conn::http1::handshake(upstream).await?;
    tokio::spawn(driver);
    let sender = &Mutex::new(sender);
    let forward = service_fn(move |mut request: Request<Incoming>| async move {
        for (name, value) in FORWARDING {
            request
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        let mut sender = sender.lock().await;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let mut hash = settings.hashes.then(|| Context::new(&SHA256));
        let body = body.map_frame(move |frame| {
            if let Some((hash, data)) = hash.as_mut().zip(frame.data_ref()) {
                hash.update(data);
            }
            frame
        });
        hyper::Result::Ok(Response::from_parts(head, body))
    });
    Ok(http.serve_connection(stream, forward).await?)
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let status = match *request.method() {
        Method::POST => 202,
        Method::PATCH => store(request.into_body()).await.map(|()| 202)?,
        Method::PUT => 201,
        _ if request.uri().path() == "/v2/" => 200,
        _ => return content(request.uri().path()),
    };
    let response = Response::builder()
        .status(status)
        .header("location", "/v2/upload");
    Ok(response.body(Full::default())?)
}

/// Hashes, writes and syncs an upload.
async fn store(mut body: Incoming) -> Result<()> {
    let (mut file, mut hash) = (
        File::create_new(fastrand::u64(..).to_string())?,
        Context::new(&SHA256),
    );
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        hash.update(&data);
        file.write_all(&data)?;
    }
    Ok(file.sync_data()?)
}

/// A small blob, by the repository's link and with the headers of a registry.
fn content(path: &str) -> Result<Response<Full<Bytes>>> {
    let (name, digest) = path.split_once("/blobs/").context("not a blob")?;
    let name = name.trim_start_matches("/v2/");
    let digest = String::from_utf8(read(&seeds::layer_link(name, digest))?)?;
    let bytes = read(seeds::data(&digest).trim_start_matches('/'))?;
    let response = Response::builder()
        .header("content-type", "application/octet-stream")
        .header("accept-ranges", "bytes")
        .header("cache-control", "max-age=31536000")
        .header("etag", format!("\"{digest}\""))
        .header("docker-content-digest", digest)
        .header("docker-distribution-api-version", "registry/2.0");
    Ok(response.body(bytes.into())?)
}

/// A small file, by one read.
fn read(path: &str) -> Result<Vec<u8>> {
    let mut bytes = [0; 2048];
    let length = File::open(path)?.read(&mut bytes)?;
    Ok(bytes[..length].to_vec())
}
