//! Client certificates in all four modes.

use std::sync::Arc;

use rcgen::ExtendedKeyUsagePurpose;
use roadstead_config::{ClientAuth, ClientCertificates};
use roadstead_listen::{AcceptError, ServerTls};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::net::TcpStream;

use crate::ca::{Ca, Pair, self_signed};
use crate::server::{Files, SOON, Server, client_name, text, verified_clients};
use crate::tools::curl;

const MODES: [ClientAuth; 4] = [
    ClientAuth::Request,
    ClientAuth::RequireAny,
    ClientAuth::VerifyIfGiven,
    ClientAuth::RequireAndVerify,
];

/// A server that trusts the clients of one authority.
struct TestServer {
    ca: Ca,
    files: Files,
}

impl TestServer {
    fn new() -> Self {
        let ca = Ca::new("root");
        let files = Files::new(&ca.server(2040));
        files.put("ca.crt", ca.root());
        Self { ca, files }
    }

    fn load(&self, mode: ClientAuth) -> ServerTls {
        let mut options = self.files.options();
        options.settings.clients = Some(ClientCertificates {
            authorities: vec![self.files.path("ca.crt")],
            auth: mode,
        });
        ServerTls::load(options).unwrap()
    }

    /// The client certificate that the server reports; `None` if it refuses the client.
    async fn connect(
        &self,
        server: &Server,
        version: &[&str],
        with: Option<&Pair>,
    ) -> Option<String> {
        let ca = self.files.path("ca.crt");
        let url = server.url();
        let mut arguments = vec!["--http1.1", "--cacert", text(&ca)];
        arguments.extend(version);
        let (certificate, key);
        if let Some(pair) = with {
            certificate = self.files.put("client.crt", &pair.chain);
            key = self.files.put("client.key", &pair.key);
            arguments.extend(["--cert", text(&certificate), "--key", text(&key)]);
        }
        arguments.push(&url);
        let got = curl(&arguments).await;
        got.ok.then_some(got.output)
    }
}

#[tokio::test]
async fn each_mode_accepts_the_right_certificates() {
    let setup = TestServer::new();
    let good = setup.ca.client("alice", 2040);
    let below = setup.ca.below("middle").client("bob", 2040);
    let expired = setup.ca.client("carol", 2001);
    let foreign = Ca::new("root").client("mallory", 2040);
    let not_for_clients = setup.ca.server(2040);
    let seen = |name: &str| Some(name.to_owned());
    let anonymous = Some("anonymous".to_owned());
    for mode in MODES {
        let server = Server::start(setup.load(mode)).await;
        let verifies = matches!(
            mode,
            ClientAuth::VerifyIfGiven | ClientAuth::RequireAndVerify
        );
        let requires = matches!(mode, ClientAuth::RequireAny | ClientAuth::RequireAndVerify);
        let unless_verified = |name: &str| (!verifies).then(|| seen(name)).flatten();
        for (case, shown, expected) in [
            (
                "none",
                None,
                if requires { None } else { anonymous.clone() },
            ),
            ("good", Some(&good), seen("alice")),
            ("good, by an intermediate", Some(&below), seen("bob")),
            ("expired", Some(&expired), unless_verified("carol")),
            ("foreign", Some(&foreign), unless_verified("mallory")),
            (
                "a server's",
                Some(&not_for_clients),
                unless_verified("server"),
            ),
        ] {
            for versions in [&["--tls-max", "1.2"][..], &["--tlsv1.3"]] {
                let got = setup.connect(&server, versions, shown).await;
                assert_eq!(got, expected, "{mode:?}, {case}, {versions:?}");
            }
        }
    }
}

#[tokio::test]
async fn without_authorities_no_certificate_is_requested() {
    let setup = TestServer::new();
    let server = Server::start(setup.files.load().unwrap()).await;
    let alice = setup.ca.client("alice", 2040);
    let got = setup.connect(&server, &[], Some(&alice)).await;
    assert_eq!(got.as_deref(), Some("anonymous"));
}

/// Without an authority: the client's own certificate is listed.
#[tokio::test]
async fn a_listed_client_certificate_is_accepted() {
    let setup = TestServer::new();
    let any = &[][..];
    let servers = [ExtendedKeyUsagePurpose::ServerAuth];
    let listed = [
        ("alice", 2040, any, true),
        ("carol", 2001, any, false),
        ("server", 2040, &servers, false),
    ]
    .map(|(name, until, usages, is_accepted)| {
        (self_signed(name, until, usages), name, is_accepted)
    });
    let bundle: String = listed
        .iter()
        .map(|(pair, ..)| pair.chain.as_str())
        .collect();
    let mut options = setup.files.options();
    options.settings.clients = Some(verified_clients(vec![
        setup.files.put("listed.crt", &bundle),
    ]));
    let server = Server::start(ServerTls::load(options).unwrap()).await;
    for (pair, name, is_accepted) in &listed {
        let got = setup.connect(&server, &[], Some(pair)).await;
        let expected = (*name).to_owned();
        assert_eq!(got, is_accepted.then_some(expected), "{name}");
    }
    // A certificate with the same name is not enough.
    let unlisted = self_signed("alice", 2040, any);
    assert_eq!(setup.connect(&server, &[], Some(&unlisted)).await, None);
}

/// Presents a certificate and signs with a key, whether they match or not.
#[derive(Debug)]
struct Presenting(Arc<CertifiedKey>);

impl ResolvesClientCert for Presenting {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn presenting(
    ca: &Ca,
    shown: &Pair,
    own: &Pair,
    version: &'static rustls::SupportedProtocolVersion,
) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(shown.chain.as_bytes()).unwrap()];
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_slice(ca.root().as_bytes()).unwrap();
    roots.add(root).unwrap();
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(Presenting(Arc::new(CertifiedKey::new(
            chain, key,
        )))))
}

#[tokio::test]
async fn a_certificate_without_its_key_is_refused_in_every_mode() {
    let setup = TestServer::new();
    let alice = setup.ca.client("alice", 2040);
    let own = setup.ca.client("mallory", 2040);
    for mode in MODES {
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            let tls = setup.load(mode);
            // The same client is accepted with its own certificate.
            for (stolen, is_accepted) in [(&own, true), (&alice, false)] {
                let config = Arc::new(presenting(&setup.ca, stolen, &own, version));
                let (client, stream) = duplex(64 * 1024);
                let name = ServerName::try_from("localhost").unwrap();
                let connecting = async {
                    let connector = tokio_rustls::TlsConnector::from(config);
                    let mut client = connector.connect(name, client).await.ok()?;
                    client.write_all(b"hello").await.ok()?;
                    client.read_u8().await.ok()
                };
                let accepting = async {
                    let stream = tls.accept(stream, SOON).await;
                    // The stream closes when this ends.
                    stream.map(|stream| client_name(&stream))
                };
                let (_heard, accepted) = tokio::join!(connecting, accepting);
                match accepted {
                    Ok(client) => {
                        assert!(is_accepted, "{mode:?}");
                        assert_eq!(client.as_deref(), Some("mallory"));
                    }
                    Err(AcceptError::Handshake(error)) => {
                        assert!(!is_accepted, "{mode:?}: {error}");
                        assert!(error.to_string().contains("BadSignature"), "{error}");
                    }
                    Err(other) => panic!("{other}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn client_authorities_are_reloaded() {
    let setup = TestServer::new();
    let tls = setup.load(ClientAuth::RequireAndVerify);
    let server = Server::start(tls.clone()).await;
    let other = Ca::new("other");
    let (alice, bob) = (setup.ca.client("alice", 2040), other.client("bob", 2040));
    let trusted = setup.files.put("trusted.crt", setup.ca.root());
    let mut options = setup.files.options();
    options.settings.clients = Some(verified_clients(vec![trusted]));
    let tls = ServerTls::load(options).unwrap();
    drop(server);
    let server = Server::start(tls.clone()).await;
    assert!(setup.connect(&server, &[], Some(&alice)).await.is_some());
    assert!(setup.connect(&server, &[], Some(&bob)).await.is_none());
    setup.files.put("trusted.crt", other.root());
    tls.reload_now().await.unwrap();
    assert!(setup.connect(&server, &[], Some(&alice)).await.is_none());
    assert!(setup.connect(&server, &[], Some(&bob)).await.is_some());
    // An empty bundle must not disable verification.
    setup.files.put("trusted.crt", "");
    tls.reload_now().await.unwrap_err();
    assert!(setup.connect(&server, &[], Some(&alice)).await.is_none());
    assert!(setup.connect(&server, &[], Some(&bob)).await.is_some());
}

/// The kind of the second handshake of one client.
async fn second_handshake(server: &Server, config: ClientConfig) -> Option<HandshakeKind> {
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut kind = None;
    for _each in 0..2 {
        let stream = TcpStream::connect(server.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let mut client = connector.connect(name, stream).await.unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        // The session tickets arrive with the response.
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        kind = client.get_ref().1.handshake_kind();
    }
    kind
}

#[tokio::test]
async fn sessions_are_not_resumed_where_clients_need_certificates() {
    let setup = TestServer::new();
    let alice = setup.ca.client("alice", 2040);
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let own = || presenting(&setup.ca, &alice, &alice, version);
        let open = Server::start(setup.files.load().unwrap()).await;
        let kind = second_handshake(&open, own()).await;
        assert_eq!(kind, Some(HandshakeKind::Resumed), "{version:?}");
        let server = Server::start(setup.load(ClientAuth::RequireAndVerify)).await;
        let kind = second_handshake(&server, own()).await;
        assert_eq!(kind, Some(HandshakeKind::Full), "{version:?}");
    }
}
