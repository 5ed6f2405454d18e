//! `http.tls.kernel`. Many machines have no TLS in their kernel, so `tests/kernel-tls` runs these cases in a virtual machine.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::image::noise;
use roadstead_tests::{Registry, scratch};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use tempfile::TempDir;

use super::{base, trusting, with_certificate};
use crate::failures::session::pause;

const STATISTICS: &str = "/proc/net/tls_stat";

/// More than the buffers of both sockets hold.
const BLOB_BYTES: usize = 12 << 20;

const PING: &[u8] = b"GET /v2/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

struct KernelTlsRegistry {
    registry: Registry,
    dir: TempDir,
    trusted: RootCertStore,
}

impl KernelTlsRegistry {
    /// Fails where the kernel has no TLS: the registry would encrypt by itself, and the case would prove nothing.
    fn start() -> Self {
        let server = Self::start_on_any_kernel();
        assert!(
            Path::new(STATISTICS).is_file(),
            "this case needs kernel TLS: run `modprobe tls`, or tests/kernel-tls"
        );
        server
    }

    fn start_on_any_kernel() -> Self {
        let dir = scratch();
        let made =
            rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        std::fs::write(dir.path().join("certificate.pem"), made.cert.pem()).expect("written");
        std::fs::write(dir.path().join("key.pem"), made.signing_key.serialize_pem())
            .expect("written");
        let mut trusted = RootCertStore::empty();
        trusted.add(made.cert.der().clone()).expect("trusted");
        let options = with_certificate(dir.path()).env("REGISTRY_HTTP_TLS_KERNEL", "true");
        Self {
            registry: Registry::roadstead(options),
            dir,
            trusted,
        }
    }

    /// Pushes a blob with these options of curl.
    fn push(&self, blob: &[u8], options: &[&str]) -> Digest {
        let (digest, file) = (
            Digest::of(Algorithm::Sha256, blob),
            self.dir.path().join("blob"),
        );
        std::fs::write(&file, blob).expect("written");
        let url = format!("{}a/blobs/uploads/?digest={digest}", base(&self.registry));
        let body = format!("@{}", file.display());
        let kind = "Content-Type: application/octet-stream";
        let args = [options, &["--header", kind, "--data-binary", &body, &url]].concat();
        trusting(self.dir.path(), &args).answer.expect_status(201);
        digest
    }

    fn push_and_pull(&self, seed: u64, options: &[&str]) {
        let blob = noise(seed, 700_001);
        let digest = self.push(&blob, options);
        let url = format!("{}a/blobs/{digest}", base(&self.registry));
        let pulled = trusting(self.dir.path(), &[options, &[&url]].concat()).answer;
        assert!(pulled.expect_status(200).body == blob, "{options:?}");
    }

    /// A connection before its handshake.
    fn connect(
        &self,
        version: &'static SupportedProtocolVersion,
    ) -> StreamOwned<ClientConnection, TcpStream> {
        let client = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[version])
            .expect("a supported version")
            .with_root_certificates(self.trusted.clone());
        let addr = self.registry.addr();
        let socket = TcpStream::connect(addr).expect("a connection");
        socket
            .set_read_timeout(Some(Duration::from_mins(1)))
            .expect("a timeout");
        let connection =
            ClientConnection::new(Arc::new(client.with_no_client_auth()), addr.ip().into());
        StreamOwned::new(connection.expect("a client"), socket)
    }
}

/// Connections that the kernel has encrypted.
fn kernel_connections() -> u64 {
    let statistics = std::fs::read_to_string(STATISTICS).expect(STATISTICS);
    let count = statistics
        .lines()
        .find_map(|line| line.strip_prefix("TlsTxSw"));
    count.expect("a counter").trim().parse().expect("a number")
}

#[test]
fn any_kernel_serves_and_the_log_says_whether_it_encrypts() {
    let server = KernelTlsRegistry::start_on_any_kernel();
    server.push_and_pull(1, &["--http1.1"]);
    server.push_and_pull(2, &["--http2"]);

    let log = server.registry.log();
    let expected = if Path::new(STATISTICS).is_file() {
        "the kernel encrypts connections"
    } else {
        "`modprobe tls` on the host"
    };
    assert!(log.contains(expected), "{log}");
}

#[test]
#[ignore = "needs kernel TLS: tests/kernel-tls"]
fn blobs_are_pushed_and_pulled_with_each_cipher_and_version() {
    let server = KernelTlsRegistry::start();
    for (seed, options) in (0..).zip([
        "--http1.1 --tls13-ciphers TLS_AES_128_GCM_SHA256",
        "--http1.1 --tls13-ciphers TLS_AES_256_GCM_SHA384",
        "--http1.1 --tls13-ciphers TLS_CHACHA20_POLY1305_SHA256",
        "--http1.1 --tls-max 1.2 --ciphers ECDHE-ECDSA-AES128-GCM-SHA256",
        "--http1.1 --tls-max 1.2 --ciphers ECDHE-ECDSA-CHACHA20-POLY1305",
        "--http2",
    ]) {
        let options: Vec<&str> = options.split(' ').collect();
        let before = kernel_connections();
        server.push_and_pull(seed, &options);
        assert!(kernel_connections() >= before + 2, "{options:?}");
    }
}

#[test]
#[ignore = "needs kernel TLS: tests/kernel-tls"]
fn a_request_that_begins_with_the_end_of_the_handshake_is_answered() {
    let server = KernelTlsRegistry::start();
    // Bytes of the request's record that come later: none, some of its content, and some of its header.
    for late in [0, 1, 40, PING.len() + 17, PING.len() + 20] {
        let mut stream = server.connect(&TLS13);
        stream.conn.writer().write_all(PING).unwrap();
        stream.conn.write_tls(&mut stream.sock).unwrap();
        while stream.conn.is_handshaking() {
            assert_ne!(stream.conn.read_tls(&mut stream.sock).unwrap(), 0);
            stream.conn.process_new_packets().unwrap();
        }
        let mut records = Vec::new();
        while stream.conn.write_tls(&mut records).unwrap() > 0 {}
        let (first, rest) = records.split_at(records.len() - late);
        stream.sock.write_all(first).unwrap();
        // The server's session tickets show that it has read the first part.
        stream.sock.peek(&mut [0]).unwrap();
        stream.sock.write_all(rest).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{late}: {answer}");
    }
}

#[test]
#[ignore = "needs kernel TLS: tests/kernel-tls"]
fn a_slow_client_gets_the_end_of_a_download_before_the_connection_closes() {
    let server = KernelTlsRegistry::start();
    let blob = noise(7, BLOB_BYTES);
    let digest = server.push(&blob, &["--http1.1"]);
    let mut stream = server.connect(&TLS13);
    let head = format!(
        "GET /v2/a/blobs/{digest} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = Vec::new();
    while (&mut stream)
        .take(128 << 10)
        .read_to_end(&mut answer)
        .unwrap()
        > 0
    {
        pause(Duration::from_millis(20));
    }
    assert!(answer.ends_with(&blob), "{} bytes", answer.len());
}

#[test]
#[ignore = "needs kernel TLS: tests/kernel-tls"]
fn a_client_that_renews_its_keys_affects_no_other_connection() {
    let server = KernelTlsRegistry::start();
    let [mut renewing, mut other] = [(); 2].map(|()| server.connect(&TLS13));
    renewing
        .write_all(b"HEAD /v2/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    renewing.read_exact(&mut [0; 12]).unwrap();
    renewing.conn.refresh_traffic_keys().unwrap();
    let mut answer = String::new();
    let answered = renewing
        .write_all(PING)
        .and_then(|()| renewing.read_to_string(&mut answer));
    assert!(answered.is_err(), "{answered:?}");
    other.write_all(PING).unwrap();
    answer.clear();
    other.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

/// Clients do not check this. Records of TLS 1.2 with AES-GCM begin with their nonce.
#[test]
#[ignore = "needs kernel TLS: tests/kernel-tls"]
fn no_nonce_is_used_twice() {
    const CHANGE_CIPHER_SPEC: u8 = 20;
    let server = KernelTlsRegistry::start();
    let StreamOwned { mut conn, mut sock } = server.connect(&TLS12);
    conn.writer().write_all(PING).unwrap();
    let mut records = Vec::new();
    loop {
        while conn.write_tls(&mut sock).unwrap() > 0 {}
        let mut record = vec![0; 5];
        if sock.read_exact(&mut record).is_err() {
            break;
        }
        let length = u16::from_be_bytes([record[3], record[4]]);
        (&sock)
            .take(length.into())
            .read_to_end(&mut record)
            .unwrap();
        let mut rest = record.as_slice();
        while !rest.is_empty() {
            conn.read_tls(&mut rest).unwrap();
        }
        conn.process_new_packets().unwrap();
        records.push(record);
    }
    let suite = conn.negotiated_cipher_suite().unwrap().suite();
    assert!(suite.as_str().unwrap().contains("GCM"), "{suite:?}");
    let encrypted = records
        .iter()
        .skip_while(|record| record[0] != CHANGE_CIPHER_SPEC)
        .skip(1);
    let nonces: Vec<&[u8]> = encrypted.map(|record| &record[5..13]).collect();
    assert!(
        nonces.len() >= 3,
        "handshake, response and alert: {nonces:?}"
    );
    assert_eq!(
        nonces.iter().collect::<BTreeSet<_>>().len(),
        nonces.len(),
        "{nonces:?}"
    );
}
