//! A minimal server that reports the client certificate.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_config::{
    CertificateFiles, CertificateSource, ClientAuth, ClientCertificates, HostPort, ListenAddr,
    TlsSettings,
};
use roadstead_listen::{
    AcceptError, BindOptions, Listener, ServerTls, Stream, TlsError, TlsOptions, TlsStream, bind,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use crate::ca::{Ca, Pair};

pub(crate) const SOON: Duration = Duration::from_secs(20);

/// A directory with a certificate and its key.
pub(crate) struct Files {
    pub(crate) directory: TempDir,
}

impl Files {
    pub(crate) fn new(pair: &Pair) -> Self {
        let files = Self {
            directory: TempDir::new().unwrap(),
        };
        pair.write(&files.certificate(), &files.key());
        files
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.path("tls.crt")
    }

    pub(crate) fn key(&self) -> PathBuf {
        self.path("tls.key")
    }

    /// Writes a file and returns its path.
    pub(crate) fn put(&self, name: &str, contents: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, contents).unwrap();
        path
    }

    pub(crate) fn options(&self) -> TlsOptions {
        tls_options(self.certificate(), self.key())
    }

    pub(crate) fn load(&self) -> Result<ServerTls, TlsError> {
        ServerTls::load(self.options())
    }
}

/// The defaults, with these files.
pub(crate) fn tls_options(certificate: PathBuf, key: PathBuf) -> TlsOptions {
    let files = CertificateFiles { certificate, key };
    TlsOptions::new(TlsSettings::new(CertificateSource::Files(files)))
}

/// The default mode, with client certificates of these authorities.
pub(crate) fn verified_clients(authorities: Vec<PathBuf>) -> ClientCertificates {
    ClientCertificates {
        authorities,
        auth: ClientAuth::default(),
    }
}

/// A server that stops with the test.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    pub(crate) async fn start(tls: ServerTls) -> Self {
        let listener = loopback().await;
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            loop {
                let (stream, _peer) = listener.accept().await.unwrap();
                tokio::spawn(serve(tls.clone(), stream));
            }
        });
        Self { address, task }
    }

    pub(crate) fn port(&self) -> u16 {
        self.address.port()
    }

    pub(crate) fn url(&self) -> String {
        format!("https://{}/", self.address)
    }
}

/// A server with a new authority and certificate; the authority's certificate is in `ca.crt`.
pub(crate) async fn simple() -> (Server, Files, Ca) {
    let ca = Ca::new("root");
    let files = Files::new(&ca.server(2040));
    files.put("ca.crt", ca.root());
    (Server::start(files.load().unwrap()).await, files, ca)
}

pub(crate) async fn loopback() -> Listener {
    let mut listeners = bind(BindOptions {
        setting: "http.addr",
        address: ListenAddr::Tcp(HostPort {
            host: Some("127.0.0.1".to_owned()),
            port: 0,
        }),
        inherited: None,
    })
    .await
    .unwrap();
    listeners.remove(0)
}

async fn serve(tls: ServerTls, stream: Stream) {
    match tls.accept(stream, SOON).await {
        Ok(stream) => answer(stream).await,
        Err(AcceptError::PlainHttp(plain)) => plain.refuse(SOON).await,
        Err(_other) => {}
    }
}

/// The common name in the client's certificate.
pub(crate) fn client_name<S>(stream: &TlsStream<S>) -> Option<String> {
    let leaf = stream.get_ref().1.peer_certificates()?.first()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
    let name = parsed.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

/// One response for each `\r\n\r\n`; an HTTP/1.0 client gets one response, and the connection closes.
async fn answer(mut stream: TlsStream<Stream>) {
    let body = client_name(&stream).unwrap_or_else(|| "anonymous".to_owned());
    let answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut request = Vec::new();
    while let Ok(read) = stream.read_buf(&mut request).await {
        if request.ends_with(b"\r\n\r\n") {
            if stream.write_all(answer.as_bytes()).await.is_err() || stream.flush().await.is_err() {
                return;
            }
            if request.windows(8).any(|text| text == b"HTTP/1.0") {
                break;
            }
            request.clear();
        }
        if read == 0 {
            break;
        }
    }
    let _best_effort = stream.shutdown().await;
}

/// The path as text, for command lines.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
