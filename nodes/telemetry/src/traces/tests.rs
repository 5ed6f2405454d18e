//! Traces that reach a collector in this process.

use std::net::TcpListener;
use std::sync::Arc;

use roadstead_mock_http::{Connection, MockServer, Response};
use tracing_subscriber::layer::SubscriberExt as _;

use super::*;
use crate::request::RequestFields;

const TIMEOUT: Duration = Duration::from_mins(1);

fn collector() -> MockServer {
    MockServer::start(|_| Response::new(200).keep_alive())
}

/// A collector over TLS, with its URL and its certificate for `127.0.0.1`.
fn secure_collector() -> (MockServer, String, String) {
    let pair = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = params.self_signed(&pair).unwrap();
    let key = rustls_pki_types::PrivateKeyDer::try_from(pair.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], key);
    let config = Arc::new(config.unwrap());
    let accept = move |socket| -> Box<dyn Connection> {
        let session = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
        Box::new(rustls::StreamOwned::new(session, socket))
    };
    let server = MockServer::start_over(accept, |_| Response::new(200).keep_alive());
    let url = format!("https://{}", server.addr());
    (server, url, certificate.pem())
}

/// The first line and the body of the collector's first request.
fn first_batch(collector: &MockServer) -> (String, Vec<u8>) {
    let request = collector.requests().into_iter().next().expect("a batch");
    (request.line(), request.body)
}

fn traced_to(endpoint: &str) -> TraceCollector {
    TraceCollector {
        endpoint: endpoint.to_owned(),
        is_whole: false,
        certificate: None,
        timeout: None,
        service: Some("registry".to_owned()),
        ignored: Vec::new(),
    }
}

fn start(collector: &TraceCollector) -> Result<Traces, TraceExportError> {
    let identity = ProcessIdentity {
        version: "1.2.3".to_owned(),
        instance: "one".to_owned(),
    };
    Traces::start(collector, &identity)
}

fn contains(body: &[u8], part: &[u8]) -> bool {
    body.windows(part.len()).any(|window| window == part)
}

#[test]
fn a_request_reaches_the_collector_without_its_secrets() {
    let server = collector();
    let address = server.url();
    let traces = start(&traced_to(&address)).unwrap();
    let subscriber = tracing_subscriber::registry().with(traces.layer());
    tracing::subscriber::with_default(subscriber, || {
        let context = RequestFields {
            method: "GET",
            uri: "/v2/?_state=hush&n=1",
            ..RequestFields::default()
        }
        .context();
        let mut headers = HeaderMap::new();
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        headers.insert("traceparent", parent.parse().unwrap());
        continue_from(&context.span, &headers);
        context.in_scope(|| {
            crate::request::authenticated("annette", None);
            tracing::info!(message = "response completed");
        });
    });
    traces.finish(TIMEOUT);
    let (path, body) = first_batch(&server);
    assert_eq!(path, "POST /v1/traces HTTP/1.1");
    for part in [
        "GET",
        "/v2/?_state=REDACTED&n=1",
        "response completed",
        "annette",
        "service.version",
        "registry",
    ] {
        assert!(contains(&body, part.as_bytes()), "{part}");
    }
    assert!(!contains(&body, b"hush"), "the trace contains a secret");
    let trace = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes();
    assert!(contains(&body, &trace), "the trace is not the client's");
}

#[test]
fn an_endpoint_for_traces_only_is_used_unchanged() {
    let server = collector();
    let address = server.url();
    send_one_span(&TraceCollector {
        is_whole: true,
        ..traced_to(&format!("{address}/in"))
    });
    let (line, _) = first_batch(&server);
    assert_eq!(line, "POST /in HTTP/1.1");
}

#[test]
fn invalid_endpoints_are_refused() {
    for endpoint in [
        "ftp://127.0.0.1:4318",
        "https://",
        "127.0.0.1:4318",
        "http://",
        "",
        "http://u:hush@h:4318",
    ] {
        let error = start(&traced_to(endpoint)).expect_err(endpoint);
        assert!(!error.to_string().contains("hush"), "{error}");
    }
}

/// The exporter's thread ends, and `finish` returns, without a collector.
#[test]
fn an_unreachable_collector_does_not_block_the_shutdown() {
    let gone = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let traces = start(&traced_to(&format!("http://{gone}/"))).unwrap();
    let subscriber = tracing_subscriber::registry().with(traces.layer());
    tracing::subscriber::with_default(subscriber, || {
        drop(tracing::error_span!("lost").entered());
    });
    traces.finish(TIMEOUT);
}

fn send_one_span(collector: &TraceCollector) {
    let traces = start(collector).unwrap();
    let subscriber = tracing_subscriber::registry().with(traces.layer());
    tracing::subscriber::with_default(subscriber, || {
        drop(tracing::error_span!("something").entered());
    });
    traces.finish(TIMEOUT);
}

#[test]
fn a_collector_with_an_untrusted_certificate_gets_no_traces() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("collector.pem");
    let (server, address, certificate) = secure_collector();
    std::fs::write(&path, certificate).unwrap();
    send_one_span(&TraceCollector {
        certificate: Some(path.clone()),
        ..traced_to(&address)
    });
    let (line, body) = first_batch(&server);
    assert_eq!(line, "POST /v1/traces HTTP/1.1");
    assert!(contains(&body, b"something"));

    // Neither the system's authorities nor another collector's certificate verify this collector.
    let (server, address, _) = secure_collector();
    send_one_span(&traced_to(&address));
    assert!(
        server.requests().is_empty(),
        "an untrusted collector got a batch"
    );
    let (server, address, _) = secure_collector();
    send_one_span(&TraceCollector {
        certificate: Some(path),
        ..traced_to(&address)
    });
    assert!(
        server.requests().is_empty(),
        "an untrusted collector got a batch"
    );
}

#[test]
fn a_missing_or_invalid_certificate_file_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("collector.pem");
    let collector = TraceCollector {
        certificate: Some(path.clone()),
        ..traced_to("https://127.0.0.1:4318")
    };
    let message = || start(&collector).unwrap_err().to_string();
    let start = "OTEL_EXPORTER_OTLP_CERTIFICATE: ";
    assert!(message().starts_with(start) && message().contains("No such file"));
    std::fs::write(&path, "junk").unwrap();
    assert!(message().contains("holds no certificate"), "{}", message());
}
