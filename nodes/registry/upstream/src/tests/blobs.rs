//! Blobs: ranges, sizes, and downloads that end early.

use std::time::Duration;

use futures::TryStreamExt as _;
use tokio::time::Instant;

use super::*;

const LAYER: &str = "0123456789";

async fn download(server: &MockServer, from: u64) -> Result<(Option<u64>, Vec<u8>), PullError> {
    let registry = registry(server);
    let layer = digest(LAYER.as_bytes());
    let blob = registry.blob(name(), &layer, from..u64::MAX);
    let blob = blob.await?;
    let bytes: Vec<_> = blob.body.try_collect().await?;
    Ok((blob.size, bytes.concat()))
}

#[tokio::test]
async fn a_download_may_begin_in_the_middle() {
    let server = MockServer::start(
        |request| match request.header("range").unwrap_or_default() {
            "bytes=4-" => Response::new(206)
                .body("456789")
                .header("content-range", "bytes 4-9/10"),
            "" => Response::new(200).body(LAYER),
            range => panic!("{range}"),
        },
    );
    assert_eq!(download(&server, 0).await, Ok((Some(10), LAYER.into())));
    assert_eq!(download(&server, 4).await, Ok((Some(10), b"456789".into())));
}

#[tokio::test]
async fn a_registry_may_ignore_ranges() {
    let server = MockServer::start(|_| Response::new(200).body(LAYER));
    assert_eq!(download(&server, 4).await, Ok((Some(10), b"456789".into())));
    let server = MockServer::start(|_| {
        Response::new(206)
            .body("6789")
            .header("content-range", "bytes 6-9/10")
    });
    let error = download(&server, 4).await.unwrap_err();
    assert!(matches!(error, PullError::Invalid(_)), "{error}");
}

#[tokio::test]
async fn a_download_that_ends_early_is_an_error() {
    let cut = MockServer::start(|_| Response::new(200).body("0123").header("content-length", 10));
    // A part that claims to reach to the end.
    let short = MockServer::start(|_| {
        Response::new(206)
            .body("45")
            .header("content-range", "bytes 4-9/10")
    });
    for (server, from) in [(cut, 0), (short, 4)] {
        let error = download(&server, from).await.unwrap_err();
        assert!(matches!(error, PullError::Unavailable(_)), "{error}");
    }
}

#[tokio::test]
async fn a_page_or_nothing_is_no_blob() {
    let page = Response::new(200)
        .body("<html>")
        .header("content-type", "text/html; charset=utf-8");
    for response in [page, Response::new(200)] {
        let server = MockServer::start(move |_| response.clone());
        let error = download(&server, 0).await.unwrap_err();
        assert!(matches!(error, PullError::Invalid(_)), "{error}");
        let registry = registry(&server);
        let layer = digest(LAYER.as_bytes());
        let found = registry.find_blob(PullIdentity::Configured, name(), &layer);
        assert!(matches!(found.await, Err(PullError::Invalid(_))));
    }
    let server = MockServer::start(|_| Response::new(200));
    let registry = registry(&server);
    let nothing = digest(b"");
    let empty = registry.blob(name(), &nothing, 0..u64::MAX);
    assert_eq!(empty.await.unwrap().size, Some(0));
}

#[tokio::test]
async fn a_stalled_download_ends() {
    let server = MockServer::start(|_| {
        Response::new(200)
            .body("0123")
            .header("content-length", 10)
            .stalled()
    });
    let registry = registry(&server);
    let layer = digest(LAYER.as_bytes());
    let blob = registry.blob(name(), &layer, 0..u64::MAX);
    let mut body = blob.await.unwrap().body;
    assert_eq!(body.try_next().await.unwrap().unwrap(), "0123");
    tokio::time::pause();
    let start = Instant::now();
    let error = body.try_next().await.unwrap_err();
    assert!(matches!(error, PullError::Unavailable(_)), "{error}");
    assert!(start.elapsed() <= Duration::from_secs(31));
}

#[tokio::test]
async fn a_download_keeps_to_the_bandwidth() {
    let server = MockServer::start(|_| Response::new(200).body(LAYER));
    let settings = MirrorSettings {
        bandwidth: Some(2),
        ..settings(&server.url())
    };
    let registry = UpstreamRegistry::new(&settings).unwrap();
    let layer = digest(LAYER.as_bytes());
    let blob = registry.blob(name(), &layer, 0..u64::MAX);
    let body = blob.await.unwrap().body;
    tokio::time::pause();
    let start = Instant::now();
    let bytes: Vec<_> = body.try_collect().await.unwrap();
    assert_eq!(bytes.concat(), LAYER.as_bytes());
    assert!(start.elapsed() >= Duration::from_secs(5));
}

#[tokio::test]
async fn the_size_is_found_where_only_get_is_signed() {
    let server = MockServer::start(|request| {
        match (
            request.method.as_str(),
            request.header("range").unwrap_or_default(),
        ) {
            ("GET", "bytes=0-0") => Response::new(206)
                .body("0")
                .header("content-range", "bytes 0-0/10"),
            _ => Response::new(403),
        }
    });
    let registry = registry(&server);
    let layer = digest(LAYER.as_bytes());
    let found = registry.find_blob(PullIdentity::Configured, name(), &layer);
    assert_eq!(found.await, Ok(10));
}

#[tokio::test]
async fn the_size_is_found_whatever_head_says() {
    let chunked = || {
        let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
        Response::raw(format!("{head}a\r\n{LAYER}\r\n0\r\n\r\n"))
    };
    let html = Response::new(200).header("content-type", "text/html");
    let gets = [Response::new(200).body(LAYER), html.body(LAYER), chunked()];
    let no_length = Response::raw("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n");
    for head in [
        no_length,
        Response::new(200),
        Response::new(404),
        Response::none(),
    ] {
        for get in gets.clone() {
            let head = head.clone();
            let server = MockServer::start(move |request| match request.method.as_str() {
                "HEAD" => head.clone(),
                _ if request.header("range").is_some() => Response::new(416),
                _ => get.clone(),
            });
            let (registry, layer) = (registry(&server), digest(LAYER.as_bytes()));
            let found = registry.find_blob(PullIdentity::Configured, name(), &layer);
            assert_eq!(found.await, Ok(10));
            assert_eq!(download(&server, 0).await.unwrap().1, LAYER.as_bytes());
        }
    }
}

#[tokio::test]
async fn a_range_has_only_its_bytes_whatever_the_registry_sends() {
    let part = |body: &'static str, range: &'static str| {
        Response::new(206).body(body).header("content-range", range)
    };
    let whole = Response::new(200)
        .body(LAYER)
        .header("accept-ranges", "bytes");
    for (response, has_ranges) in [
        (part("456", "bytes 4-6/10"), true),
        (part("456789", "bytes 4-9/10"), true),
        (whole, false),
    ] {
        let server = MockServer::start(move |request| {
            assert_eq!(request.header("range"), Some("bytes=4-6"));
            response.clone()
        });
        let (registry, layer) = (registry(&server), digest(LAYER.as_bytes()));
        let blob = registry.blob(name(), &layer, 4..7).await.unwrap();
        assert_eq!((blob.size, blob.has_ranges), (Some(10), has_ranges));
        let bytes: Vec<_> = blob.body.try_collect().await.unwrap();
        assert_eq!(bytes.concat(), b"456");
    }
}
