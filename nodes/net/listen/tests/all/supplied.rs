//! Certificates that do not come from files, and ACME challenges.

use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, KeyPair};
use roadstead_config::{CertificateSource, LetsEncryptSettings, TlsSettings};
use roadstead_listen::{
    AcceptError, ChallengeCertificate, ServerTls, SuppliedCertificate, TlsOptions,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::ca::{Ca, Pair};
use crate::server::{Files, SOON, Server, loopback, text, verified_clients};
use crate::tools::{curl, s_client};

/// A server that has no certificate yet, and optionally requests client certificates.
fn without_certificate(
    files: &Files,
    requests_certificates: bool,
) -> (ServerTls, SuppliedCertificate) {
    let letsencrypt = Box::new(LetsEncryptSettings::new(Vec::new()));
    let mut settings = TlsSettings::new(CertificateSource::LetsEncrypt(letsencrypt));
    if requests_certificates {
        settings.clients = Some(verified_clients(vec![files.path("ca.crt")]));
    }
    let tls = ServerTls::load(TlsOptions::new(settings)).unwrap();
    let supplied = tls.supplied().unwrap().clone();
    (tls, supplied)
}

/// A challenge certificate: self-signed, with an extension that only certificate authorities know.
fn proof() -> Pair {
    let mut params = CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "proof");
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(&[7; 32])];
    let key = KeyPair::generate().unwrap();
    Pair {
        chain: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

fn validation(host: &str, proof: &Pair) -> ChallengeCertificate {
    ChallengeCertificate {
        host: host.to_owned(),
        certificate: CertificateDer::from_pem_slice(proof.chain.as_bytes()).unwrap(),
        key: PrivateKeyDer::from_pem_slice(proof.key.as_bytes()).unwrap(),
    }
}

#[tokio::test]
async fn handshakes_fail_until_a_certificate_is_supplied() {
    let ca = Ca::new("root");
    let own = ca.server(2040);
    let files = Files::new(&own);
    let trusted = files.put("ca.crt", ca.root());
    let (tls, supplied) = without_certificate(&files, false);
    assert_eq!(tls.not_after(), None);
    let server = Server::start(tls.clone()).await;
    curl(&["--cacert", text(&trusted), &server.url()])
        .await
        .failed();
    supplied.set_certificate(own.chain.as_bytes(), own.key.as_bytes());
    tls.reload_now().await.unwrap();
    assert!(tls.not_after().is_some());
    let got = curl(&["--http1.1", "--cacert", text(&trusted), &server.url()]).await;
    assert_eq!(got.succeeded().output, "anonymous");
    supplied.set_certificate(own.chain.as_bytes(), ca.server(2041).key.as_bytes());
    tls.reload_now().await.unwrap_err();
    let got = curl(&["--http1.1", "--cacert", text(&trusted), &server.url()]).await;
    got.succeeded();
}

/// Also where clients need certificates: a certificate authority has none.
#[tokio::test]
async fn a_certificate_authority_gets_its_challenge_only() {
    let ca = Ca::new("root");
    let (own, proof) = (ca.server(2040), proof());
    let files = Files::new(&own);
    let trusted = files.put("ca.crt", ca.root());
    let (tls, supplied) = without_certificate(&files, true);
    supplied.set_certificate(own.chain.as_bytes(), own.key.as_bytes());
    tls.reload_now().await.unwrap();
    supplied
        .set_challenges(vec![validation("a.example", &proof)])
        .unwrap();
    let server = Server::start(tls).await;
    let handshake = |host: &'static str, alpn: &'static str| {
        let (server, trusted) = (&server, trusted.clone());
        async move {
            let arguments = ["-servername", host, "-alpn", alpn];
            s_client(server, &trusted, &arguments).await
        }
    };
    let seen = handshake("A.example", "acme-tls/1").await;
    seen.has("ALPN protocol: acme-tls/1").has("i:CN = proof");
    // Another name, and a client that offers HTTP as well.
    handshake("b.example", "acme-tls/1").await.failed();
    let client = handshake("a.example", "acme-tls/1,http/1.1").await;
    client.has("ALPN protocol: http/1.1").has("i:CN = root");
    supplied.set_challenges(Vec::new()).unwrap();
    handshake("a.example", "acme-tls/1").await.failed();
}

#[tokio::test]
async fn a_validation_does_not_become_a_connection() {
    let proof = proof();
    let files = Files::new(&proof);
    let (tls, supplied) = without_certificate(&files, false);
    supplied
        .set_challenges(vec![validation("a.example", &proof)])
        .unwrap();
    let listener = loopback().await;
    let address = listener.local_addr().unwrap();
    let accepting = tokio::spawn(async move {
        let (stream, _peer) = listener.accept().await.unwrap();
        tls.accept(stream, SOON).await
    });
    let connect = address.to_string();
    let arguments = [
        "s_client",
        "-connect",
        &connect,
        "-servername",
        "a.example",
        "-alpn",
        "acme-tls/1",
    ];
    crate::tools::openssl(&arguments).await;
    let accepted = accepting.await.unwrap();
    assert!(
        matches!(accepted, Err(AcceptError::Validated)),
        "{accepted:?}"
    );
}
