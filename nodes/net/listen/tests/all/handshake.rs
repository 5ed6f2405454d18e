//! Handshakes with openssl and curl.

use roadstead_config::{ListenAddr, TlsVersion};
use roadstead_listen::{AcceptError, BindOptions, ServerTls, TlsOptions, bind};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, duplex};
use tokio::time::Instant;

use crate::ca::Ca;
use crate::server::{Files, SOON, Server, simple, text};
use crate::tools::{curl, openssl, run, s_client};

/// A server with these options, on files that `change` may extend.
async fn serving(change: impl FnOnce(&mut TlsOptions)) -> (Server, Files) {
    let ca = Ca::new("root");
    let files = Files::new(&ca.server(2040));
    files.put("ca.crt", ca.root());
    let mut options = files.options();
    change(&mut options);
    (
        Server::start(ServerTls::load(options).unwrap()).await,
        files,
    )
}

#[tokio::test]
async fn curl_and_openssl_trust_a_signed_certificate() {
    let (server, files, _ca) = simple().await;
    let ca = files.path("ca.crt");
    let got = curl(&["--http1.1", "--cacert", text(&ca), &server.url()]).await;
    assert_eq!(got.succeeded().output, "anonymous");
    s_client(&server, &ca, &["-servername", "localhost"])
        .await
        .succeeded()
        .has("Verify return code: 0 (ok)")
        .has("TLSv1.3");
}

#[tokio::test]
async fn the_whole_chain_is_sent_leaf_first() {
    let root = Ca::new("root");
    let issuing = root.below("middle").below("issuing");
    let files = Files::new(&issuing.server(2040));
    let ca = files.put("ca.crt", root.root());
    let server = Server::start(files.load().unwrap()).await;
    let seen = s_client(&server, &ca, &["-showcerts"]).await.succeeded();
    let seen = seen.has("Verification: OK");
    let subjects: Vec<&str> = seen
        .output
        .lines()
        .filter(|line| line.contains(" s:"))
        .collect();
    assert_eq!(
        subjects,
        [" 0 s:CN = server", " 1 s:CN = issuing", " 2 s:CN = middle"]
    );
}

#[tokio::test]
async fn a_self_signed_rsa_4096_certificate_is_served() {
    let files = Files::new(&Ca::new("unused").server(2040));
    let (certificate, key) = (files.certificate(), files.key());
    openssl(&[
        "req",
        "-x509",
        "-newkey",
        "rsa:4096",
        "-nodes",
        "-sha256",
        "-days",
        "365",
        "-subj",
        "/CN=unused",
        "-addext",
        "subjectAltName = DNS:registry-server",
        "-keyout",
        text(&key),
        "-out",
        text(&certificate),
    ])
    .await;
    let server = Server::start(files.load().unwrap()).await;
    let url = format!("https://registry-server:{}/", server.port());
    let resolve = format!("registry-server:{}:127.0.0.1", server.port());
    let trust = text(&certificate);
    curl(&["--cacert", trust, "--http1.1", "--resolve", &resolve, &url])
        .await
        .succeeded()
        .has("anonymous");
    // The machine's openssl.cnf may prefer other groups.
    let name = [
        "-servername",
        "registry-server",
        "-verify_hostname",
        "registry-server",
        "-groups",
        "X25519:P-256",
    ];
    s_client(&server, &certificate, &name)
        .await
        .has("Verification: OK")
        .has("Peer signature type: RSA-PSS")
        .has("Server Temp Key: X25519");
}

#[tokio::test]
async fn a_version_1_certificate_of_a_private_authority_is_served() {
    let files = Files::new(&Ca::new("unused").server(2040));
    let path = |name: &str| text(&files.path(name)).to_owned();
    let [ca_key, ca, key, request, leaf] =
        ["ca.key", "ca.crt", "tls.key", "tls.csr", "tls.crt"].map(path);
    openssl(&["genrsa", "-out", &ca_key, "2048"]).await;
    openssl(&[
        "req", "-x509", "-new", "-key", &ca_key, "-days", "10", "-subj", "/CN=own", "-out", &ca,
    ])
    .await;
    openssl(&["genrsa", "-out", &key, "2048"]).await;
    openssl(&[
        "req",
        "-new",
        "-key",
        &key,
        "-subj",
        "/CN=localhost",
        "-out",
        &request,
    ])
    .await;
    // Without extensions, this creates a version 1 certificate, which openssl still trusts.
    openssl(&[
        "x509",
        "-req",
        "-in",
        &request,
        "-CA",
        &ca,
        "-CAkey",
        &ca_key,
        "-CAcreateserial",
        "-days",
        "10",
        "-out",
        &leaf,
    ])
    .await;
    let made = run("openssl", &["x509", "-noout", "-text", "-in", &leaf], "").await;
    made.has("Version: 1 (0x0)");
    let server = Server::start(files.load().unwrap()).await;
    s_client(&server, &files.path("ca.crt"), &["-tls1_2"])
        .await
        .succeeded()
        .has("Verification: OK");
}

#[tokio::test]
async fn http2_is_negotiated_where_both_sides_offer_it() {
    for (offered, offered_by_client, agreed) in [
        (true, "h2,http/1.1", "ALPN protocol: h2"),
        (true, "http/1.1", "ALPN protocol: http/1.1"),
        (false, "h2,http/1.1", "ALPN protocol: http/1.1"),
    ] {
        let (server, files) = serving(|options| options.http2 = offered).await;
        let seen = s_client(
            &server,
            &files.path("ca.crt"),
            &["-alpn", offered_by_client],
        )
        .await;
        seen.succeeded().has(agreed).has("anonymous");
    }
    let (server, files, _ca) = simple().await;
    let seen = s_client(&server, &files.path("ca.crt"), &[])
        .await
        .succeeded();
    seen.has("No ALPN negotiated");
}

#[tokio::test]
async fn clients_below_the_minimum_version_are_refused() {
    let weak = ["-cipher", "ALL:@SECLEVEL=0"];
    let (server, files) = serving(|_| {}).await;
    let ca = files.path("ca.crt");
    s_client(&server, &ca, &["-tls1_2"])
        .await
        .succeeded()
        .has("TLSv1.2");
    for old in ["-tls1_1", "-tls1"] {
        let refused = s_client(&server, &ca, &[old, weak[0], weak[1]]).await;
        refused.failed().has("SSL alert number");
    }
    let (server, files) = serving(|options| options.settings.minimum = TlsVersion::Tls13).await;
    let ca = files.path("ca.crt");
    s_client(&server, &ca, &["-tls1_3"])
        .await
        .succeeded()
        .has("TLSv1.3");
    s_client(&server, &ca, &["-tls1_2"])
        .await
        .failed()
        .has("alert protocol version");
}

#[tokio::test]
async fn a_list_of_suites_restricts_tls12_only() {
    let (server, files) = serving(|options| {
        options.settings.cipher_suites = vec!["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"];
    })
    .await;
    let ca = files.path("ca.crt");
    let [listed, other] = [
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        "ECDHE-ECDSA-AES128-GCM-SHA256",
    ];
    let seen = s_client(&server, &ca, &["-tls1_2"]).await;
    seen.succeeded().has(&format!("Cipher is {listed}"));
    let refused = s_client(&server, &ca, &["-tls1_2", "-cipher", other]).await;
    refused.failed().has("handshake failure");
    let tls13 = ["-tls1_3", "-ciphersuites", "TLS_AES_128_GCM_SHA256"];
    let seen = s_client(&server, &ca, &tls13).await;
    seen.succeeded().has("Cipher is TLS_AES_128_GCM_SHA256");
}

#[tokio::test]
async fn plain_http_gets_an_explanation() {
    let (server, _files, _ca) = simple().await;
    let url = format!("http://{}/v2/", server.address);
    for method in ["GET", "PATCH", "DELETE", "OPTIONS"] {
        let answer = curl(&["-i", "-X", method, &url]).await.succeeded();
        assert!(
            answer.output.starts_with("HTTP/1.1 400 Bad Request"),
            "{answer:?}"
        );
        answer.has("Client sent an HTTP request to an HTTPS server.\n");
    }
    // Also while the client is still sending.
    let large = "x".repeat(40_000);
    let answer = curl(&["-i", "-H", "Expect:", "--data", &large, &url])
        .await
        .succeeded();
    answer.has("Client sent an HTTP request to an HTTPS server.\n");
}

#[tokio::test]
async fn tls_works_over_a_unix_socket() {
    let (_server, files, _ca) = simple().await;
    let tls = files.load().unwrap();
    let path = files.path("registry.sock");
    let options = BindOptions {
        setting: "http.addr",
        address: ListenAddr::Unix(path.clone()),
        inherited: None,
    };
    let listener = bind(options).await.unwrap().remove(0);
    let (ca, path) = (files.path("ca.crt"), text(&path).to_owned());
    let arguments = [
        "--cacert",
        text(&ca),
        "--unix-socket",
        &path,
        "https://localhost/",
    ];
    let request = curl(&arguments);
    let answering = async {
        let (stream, _peer) = listener.accept().await.unwrap();
        let mut stream = tls.accept(stream, SOON).await.unwrap();
        assert!(stream.is_write_vectored());
        let mut first = [0; 14];
        stream.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"PRI * HTTP/2.0");
        stream.shutdown().await.unwrap();
    };
    let (got, ()) = tokio::join!(request, answering);
    got.failed();
}

#[tokio::test]
async fn other_protocols_and_silent_clients_are_distinguished() {
    let (_server, files, _ca) = simple().await;
    let tls = files.load().unwrap();
    let (mut client, stream) = duplex(1024);
    client.write_all(b"\x05\x01\x00").await.unwrap();
    let refused = tls.accept(stream, SOON).await.unwrap_err();
    assert!(matches!(refused, AcceptError::NotTls));
    let (client, stream) = duplex(1024);
    drop(client);
    let refused = tls.accept(stream, SOON).await.unwrap_err();
    assert!(matches!(refused, AcceptError::Closed));
    let (mut client, stream) = duplex(1024);
    client
        .write_all(b"GET /v2/ HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    drop(client);
    let refused = tls.accept(stream, SOON).await.unwrap_err();
    assert!(matches!(refused, AcceptError::PlainHttp(_)));
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_times_out() {
    let pair = Ca::new("root").server(2040);
    let tls = Files::new(&pair).load().unwrap();
    // No bytes, and a record header without its body.
    for sent in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
        let (mut client, stream) = duplex(1024);
        client.write_all(sent).await.unwrap();
        let start = Instant::now();
        let refused = tls.accept(stream, SOON).await.unwrap_err();
        assert!(matches!(refused, AcceptError::TimedOut), "{refused:?}");
        assert_eq!(start.elapsed(), SOON);
    }
}

#[tokio::test]
async fn a_malformed_handshake_is_refused() {
    let (_server, files, _ca) = simple().await;
    let tls = files.load().unwrap();
    let (mut client, stream) = duplex(1024);
    client
        .write_all(b"\x16\x03\x01\x00\x05hello")
        .await
        .unwrap();
    let refused = tls.accept(stream, SOON).await.unwrap_err();
    assert!(matches!(refused, AcceptError::Handshake(_)), "{refused:?}");
}
