//! Requests to servers that answer too much, too late, or with a certificate of their own.

use std::io::Write as _;
use std::sync::Arc;

use http_body_util::Empty;
use roadstead_mock_http::{Connection, MockServer, Response as MockResponse};
use rustls::RootCertStore;
use tokio_rustls::rustls;

use super::*;

async fn get(client: &Client, url: &str, largest: usize) -> Result<Bytes, RequestError> {
    let request = Request::get(url).body(Empty::<Bytes>::new()).unwrap();
    let timeout = Duration::from_secs(20);
    let response = client.fetch(request, timeout, largest).await?;
    Ok(response.into_body())
}

#[tokio::test]
async fn a_body_is_read_up_to_a_limit() {
    let server = MockServer::start(|_| MockResponse::new(200).body("abc"));
    let url = server.url();
    let client = Client::new(&ClientOptions::new(TlsTrust::system()));
    assert_eq!(get(&client, &url, 3).await.unwrap(), "abc");
    let error = get(&client, &url, 2).await.unwrap_err();
    assert!(matches!(error, RequestError::TooLarge(2)), "{error}");
}

#[tokio::test]
async fn requests_beyond_the_limit_of_connections_share_them() {
    let server = MockServer::start(|_| MockResponse::new(200).body("ok").keep_alive());
    let client = Client::new(&ClientOptions {
        connections: 2,
        parallel: 20,
        idle_timeout: Duration::from_mins(1),
        ..ClientOptions::new(TlsTrust::system())
    });

    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..20 {
        let (client, url) = (client.clone(), server.url());
        requests.spawn(async move { get(&client, &url, 2).await });
    }
    for body in requests.join_all().await {
        assert_eq!(body.unwrap(), "ok");
    }
    assert!(server.connections() <= 2, "{}", server.connections());
}

#[tokio::test]
async fn endless_interim_responses_are_an_error() {
    let server = MockServer::start(|_| MockResponse::endless_interim());
    let client = Client::new(&ClientOptions {
        response_limit: 100_000,
        ..ClientOptions::new(TlsTrust::system())
    });
    let error = get(&client, &server.url(), 1).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("the response is too long"), "{error}");
}

#[tokio::test]
async fn a_client_for_https_refuses_other_urls() {
    let client = Client::new(&ClientOptions {
        https_only: true,
        ..ClientOptions::new(TlsTrust::system())
    });
    let error = get(&client, "http://127.0.0.1:1/", 1).await.unwrap_err();
    assert!(matches!(error, RequestError::NotHttps), "{error}");
}

#[tokio::test]
async fn a_port_without_tls_is_named_as_the_cause() {
    let server = MockServer::start(|_| MockResponse::new(200));
    let client = Client::new(&ClientOptions::new(TlsTrust::unverified()));
    let error = get(&client, &format!("https://{}/", server.addr()), 1).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("does not speak TLS"), "{error}");
}

#[tokio::test]
async fn certificates_are_verified_against_the_trusted_authorities() {
    let key = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = key.cert.der().clone();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.clone()],
            key.signing_key.serialize_der().try_into().unwrap(),
        );
    let config = Arc::new(config.unwrap());
    let accept = move |tcp| -> Box<dyn Connection> {
        let session = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
        Box::new(rustls::StreamOwned::new(session, tcp))
    };
    let server = MockServer::start_over(accept, |_| MockResponse::new(200).body("ok"));
    let url = format!("https://localhost:{}/", server.addr().port());
    let mut roots = RootCertStore::empty();
    roots.add(certificate).unwrap();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(key.cert.pem().as_bytes()).unwrap();
    for (trust, is_trusted) in [
        (TlsTrust::roots(roots), true),
        (TlsTrust::bundle(file.path()).unwrap(), true),
        (TlsTrust::system_and(file.path()).unwrap(), true),
        (TlsTrust::unverified(), true),
        (TlsTrust::roots(RootCertStore::empty()), false),
        (TlsTrust::system(), false),
    ] {
        let client = Client::new(&ClientOptions::new(trust));
        let response = get(&client, &url, 2).await;
        assert_eq!(response.is_ok(), is_trusted, "{response:?}");
        if let Err(error) = response {
            assert!(error.to_string().contains("certificate"), "{error}");
        }
    }
}
