//! Certificate renewal.

use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use roadstead_listen::ServerTls;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::subscriber::DefaultGuard;

use crate::ca::{Ca, Pair};
use crate::server::{Files, SOON, Server, tls_options};

const EVERY: Duration = Duration::from_secs(5);

/// Collects the log of this thread while it exists.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn start() -> (Self, DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    fn count(&self, part: &str) -> usize {
        self.text().matches(part).count()
    }
}

/// The first second of a year.
fn year(year: u64) -> SystemTime {
    let leap_days = (year - 1969) / 4;
    SystemTime::UNIX_EPOCH + Duration::from_hours(((year - 1970) * 365 + leap_days) * 24)
}

/// A watcher that ends with the test. The paused clock advances when all tasks are idle, so checks take no time.
async fn watched(tls: &ServerTls) -> JoinSet<()> {
    let watcher = tls.clone();
    let mut watching = JoinSet::new();
    watching.spawn(async move {
        let _never = watcher.watch(EVERY).await;
    });
    sleep(EVERY / 2).await;
    watching
}

/// Waits for this many checks, from between two checks to between two checks.
async fn checks(many: u32) {
    sleep(EVERY * many).await;
}

#[tokio::test(start_paused = true)]
async fn a_changed_certificate_is_served_after_two_checks() {
    let ca = Ca::new("root");
    let files = Files::new(&ca.server(2040));
    let tls = files.load().unwrap();
    let _watching = watched(&tls).await;
    assert_eq!(tls.not_after(), Some(year(2040)));
    checks(3).await;
    assert_eq!(tls.not_after(), Some(year(2040)));
    ca.server(2041).write(&files.certificate(), &files.key());
    checks(1).await;
    assert_eq!(tls.not_after(), Some(year(2040)), "after one check");
    checks(1).await;
    assert_eq!(tls.not_after(), Some(year(2041)), "after two checks");
}

#[tokio::test(start_paused = true)]
async fn an_invalid_certificate_is_logged_once_and_the_previous_one_stays() {
    let ca = Ca::new("root");
    let files = Files::new(&ca.server(2040));
    let tls = files.load().unwrap();
    let _watching = watched(&tls).await;
    let (log, _guard) = Log::start();
    let failure = "could not reload the certificate";
    let renewed = ca.server(2041);
    files.put("tls.crt", &renewed.chain);
    checks(10).await;
    assert_eq!(log.count(failure), 1, "{}", log.text());
    assert_eq!(log.count("does not belong to any certificate"), 1);
    files.put("tls.key", "half a k");
    checks(10).await;
    assert_eq!(log.count(failure), 2, "{}", log.text());
    std::fs::remove_file(files.key()).unwrap();
    checks(10).await;
    assert_eq!(log.count(failure), 3, "{}", log.text());
    assert_eq!(log.count("No such file"), 1, "{}", log.text());
    assert_eq!(tls.not_after(), Some(year(2040)));
    files.put("tls.key", &renewed.key);
    checks(2).await;
    assert_eq!(tls.not_after(), Some(year(2041)));
    assert_eq!(log.count(failure), 3, "{}", log.text());
    assert!(!log.text().contains("PRIVATE"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn renewal_by_certbot_symlinks_is_detected() {
    let ca = Ca::new("root");
    let directory = TempDir::new().unwrap();
    let at = |name: &str| directory.path().join(name);
    std::fs::create_dir_all(at("archive/example.com")).unwrap();
    std::fs::create_dir_all(at("live/example.com")).unwrap();
    let issue = |number: u32, until: i32| {
        let file = |name: &str| at(&format!("archive/example.com/{name}{number}.pem"));
        ca.server(until).write(&file("fullchain"), &file("privkey"));
    };
    let point = |name: &str, number: u32| {
        let link = at(&format!("live/example.com/{name}.pem"));
        let _first_time = std::fs::remove_file(&link);
        let target = format!("../../archive/example.com/{name}{number}.pem");
        symlink(Path::new(&target), &link).unwrap();
    };
    issue(1, 2040);
    point("fullchain", 1);
    point("privkey", 1);
    symlink(at("live/example.com/fullchain.pem"), at("mounted.crt")).unwrap();
    let tls = ServerTls::load(tls_options(
        at("mounted.crt"),
        at("live/example.com/privkey.pem"),
    ))
    .unwrap();
    let _watching = watched(&tls).await;
    let (log, _guard) = Log::start();
    issue(2, 2041);
    checks(2).await;
    assert_eq!(
        tls.not_after(),
        Some(year(2040)),
        "the links still point to the first"
    );
    // One symlink changes several checks before the other.
    point("privkey", 2);
    checks(3).await;
    assert_eq!(tls.not_after(), Some(year(2040)));
    point("fullchain", 2);
    checks(2).await;
    assert_eq!(tls.not_after(), Some(year(2041)));
    assert_eq!(log.count("could not reload"), 1, "{}", log.text());
}

#[tokio::test]
async fn reload_now_applies_the_files_or_returns_the_error() {
    let ca = Ca::new("root");
    let files = Files::new(&ca.server(2040));
    let tls = files.load().unwrap();
    let renewed = ca.server(2041);
    files.put("tls.crt", &renewed.chain);
    let error = tls.reload_now().await.unwrap_err();
    assert!(error.to_string().contains("does not belong"), "{error}");
    assert_eq!(tls.not_after(), Some(year(2040)));
    files.put("tls.key", &renewed.key);
    tls.reload_now().await.unwrap();
    assert_eq!(tls.not_after(), Some(year(2041)));
}

#[test]
fn an_expired_certificate_is_logged() {
    let (log, _guard) = Log::start();
    let ca = Ca::new("root");
    let tls = Files::new(&ca.server(2001)).load().unwrap();
    assert_eq!(tls.not_after(), Some(year(2001)));
    assert_eq!(log.count("WARN"), 1, "{}", log.text());
    assert_eq!(log.count("the certificate has expired"), 1);
    assert_eq!(log.count("2001-01-01T00:00:00Z"), 1, "{}", log.text());
    Files::new(&ca.server(2999)).load().unwrap();
    assert_eq!(log.count("WARN"), 1, "{}", log.text());
}

/// A client that trusts the authority.
struct Client {
    connector: TlsConnector,
    server: Server,
}

impl Client {
    fn new(ca: &Ca, server: Server) -> Self {
        let mut roots = RootCertStore::empty();
        let root = CertificateDer::from_pem_slice(ca.root().as_bytes()).unwrap();
        roots.add(root).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Self {
            connector: TlsConnector::from(Arc::new(config)),
            server,
        }
    }

    async fn connect(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.server.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let connecting = timeout(SOON, self.connector.connect(name, stream));
        connecting.await.expect("an answer").expect("a handshake")
    }
}

async fn ask(stream: &mut TlsStream<TcpStream>) {
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"anonymous") {
        let read = timeout(SOON, stream.read_buf(&mut answer)).await;
        assert_ne!(read.expect("an answer").unwrap(), 0, "closed");
    }
}

fn shown(stream: &TlsStream<TcpStream>) -> Vec<u8> {
    stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

/// A hundred connections stay open during fifty renewals, written file by file under a watcher without pauses, while
/// other connections open and close: each gets one of the two certificates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reloading_interrupts_no_connection_and_no_handshake() {
    let ca = Ca::new("root");
    let pairs = [ca.server(2040), ca.server(2041)];
    let leaves = pairs.each_ref().map(|pair: &Pair| {
        CertificateDer::from_pem_slice(pair.chain.as_bytes())
            .unwrap()
            .to_vec()
    });
    let files = Files::new(&pairs[0]);
    let tls = files.load().unwrap();
    let watcher = tls.clone();
    let watching = tokio::spawn(async move { watcher.watch(Duration::from_millis(1)).await });
    let client = Client::new(&ca, Server::start(tls).await);
    let mut connections = Vec::new();
    for _each in 0..100 {
        let mut connection = client.connect().await;
        ask(&mut connection).await;
        connections.push(connection);
    }
    for swap in 1..=50 {
        pairs[swap % 2].write(&files.certificate(), &files.key());
        let renewed = async {
            loop {
                let mut passing = client.connect().await;
                ask(&mut passing).await;
                let leaf = shown(&passing);
                assert!(leaves.contains(&leaf));
                if leaf == leaves[swap % 2] {
                    break;
                }
            }
        };
        timeout(SOON, renewed)
            .await
            .expect("the renewed certificate is served");
        for connection in &mut connections {
            ask(connection).await;
        }
    }
    assert!(!watching.is_finished());
    watching.abort();
}
