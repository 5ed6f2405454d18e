//! The ACME task of a process: refreshes the shared state, adopts changes, and orders certificates while it holds the lease.

mod copies;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_http_client::TlsTrust;
use roadstead_listen::ServerTls;
use roadstead_util::{Alarm, Problem, Supervisor, Worker, error_chain, unix_seconds};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::challenge_responses::{self, ChallengeResponses};
use crate::client::AuthorityClient;
use crate::document::{AcmeDocument, ChallengeResponse, IssuedCertificate};
use crate::store::{
    ClusterStore, DocumentFile, DocumentStore, DocumentStoreError, KeyChange, StoredDocument,
};
use crate::{AcmeError, AcmeOptions, AcmeStorage, order, renewal, renewal_info};

/// The start waits for the stored certificate, so that the first connection gets it, but no longer than this.
const FIRST_REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The label in the metrics.
const PROBLEM: &str = "certificate renewal";

/// Orders, renews and serves a certificate.
#[derive(derive_more::Debug)]
#[debug("Acme({:?})", self.0.options.settings.hosts)]
pub struct Acme(Arc<AcmeService>);

pub(crate) struct AcmeService {
    pub(crate) options: AcmeOptions,
    pub(crate) store: Box<dyn DocumentStore>,
    pub(crate) client: AuthorityClient,
    tls: ServerTls,
    /// The adopted state: this process answers its challenges and serves its certificate.
    known: Arc<Mutex<AcmeDocument>>,
    known_version: AtomicU64,
    refreshes: Worker,
    failed_order: Alarm,
    /// The store has answered, so copies of its state are not needed any more.
    has_refreshed: AtomicBool,
    /// The expiry of the served certificate. Locked while it is replaced.
    served_until: tokio::sync::Mutex<Option<u64>>,
}

impl Acme {
    /// Opens the store, and adopts its state if it answers soon. `tls` must be configured for a supplied certificate.
    pub async fn build(options: AcmeOptions, tls: ServerTls) -> Result<Self, AcmeError> {
        if let Some(external) = &options.settings.external_account {
            crate::external_key(external)?;
        }
        let authorities = options.settings.directory_ca.clone();
        let trust = tokio::task::spawn_blocking(move || trust(authorities.as_deref()));
        let trust = trust.await.map_err(DocumentStoreError::Task)??;
        let store = open_store(&options).await?;
        let inner = Arc::new(AcmeService {
            store,
            client: AuthorityClient::new(trust),
            options,
            tls,
            known: Arc::default(),
            known_version: AtomicU64::new(0),
            refreshes: Worker::new(PROBLEM, "the ACME state cannot be read"),
            failed_order: Alarm::default(),
            has_refreshed: AtomicBool::new(false),
            served_until: tokio::sync::Mutex::default(),
        });
        let _later = timeout(FIRST_REFRESH_TIMEOUT, copies::refresh_or_serve(&inner)).await;
        Ok(Self(inner))
    }

    /// Responses to HTTP-01 challenges.
    pub fn answers(&self) -> ChallengeResponses {
        ChallengeResponses(Arc::clone(&self.0.known))
    }

    /// Runs until the drain. The listeners must accept connections now or soon: the authority validates over them.
    pub async fn run(self, drain: CancellationToken) {
        let inner = self.0;
        let mut work = JoinSet::new();
        let mut ask_at = Instant::now();
        let (copying, workers) = (Arc::clone(&inner), Supervisor::until(&drain));
        workers.spawn("ACME copies", async move { copies::serve(&copying).await });
        while !drain.is_cancelled() {
            let refreshed = inner.refresh().await;
            match refreshed.as_ref().map(|it| (it.lease, it.key_change)) {
                // Another process holds the lease, so the writes of this one would be refused.
                Some((None, _)) => work.abort_all(),
                _ if !work.is_empty() => {}
                Some((Some(term), KeyChange::NeedsRewrite)) => inner.rewrite(term).await,
                Some((Some(term), _)) if inner.is_due() => {
                    work.spawn(order::run(Arc::clone(&inner), term).map(|()| None));
                }
                Some((Some(term), _)) if Instant::now() >= ask_at => {
                    work.spawn(renewal_info::run(Arc::clone(&inner), term).map(Some));
                }
                _ => {}
            }
            tokio::select! {
                () = drain.cancelled() => {}
                Some(ended) = work.join_next() => {
                    if let Ok(Some(again)) = ended {
                        ask_at = Instant::now() + again;
                    }
                }
                () = sleep(inner.refresh_after(refreshed.as_ref())) => {}
            }
        }
        work.shutdown().await;
        inner.store.leave().await;
    }
}

/// The authorities that may sign the certificate of the ACME server. Blocks.
fn trust(directory_ca: Option<&Path>) -> Result<TlsTrust, AcmeError> {
    if let Some(path) = directory_ca {
        return TlsTrust::bundle(path).map_err(AcmeError::DirectoryCa);
    }
    let trust = TlsTrust::system();
    trust.load()?;
    Ok(trust)
}

async fn open_store(options: &AcmeOptions) -> Result<Box<dyn DocumentStore>, DocumentStoreError> {
    match options.storage.clone() {
        AcmeStorage::Path(path) => {
            let opened = tokio::task::spawn_blocking(move || DocumentFile::open(&path)).await?;
            Ok(Box::new(opened?))
        }
        AcmeStorage::Cluster {
            metadata,
            secret,
            previous_secret,
            ..
        } => {
            let (directory, hosts) = (&options.settings.directory_url, &options.settings.hosts);
            let previous = previous_secret.as_deref();
            let kept = ClusterStore::new(metadata, &secret, previous, directory, hosts)?;
            Ok(Box::new(kept))
        }
    }
}

impl AcmeService {
    /// Seconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        unix_seconds((self.options.clock)())
    }

    pub(crate) fn document(&self) -> AcmeDocument {
        self.known.lock().clone()
    }

    /// The adopted state, without parts for another configuration.
    pub(crate) fn fitting(&self) -> AcmeDocument {
        let (mut document, settings) = (self.document(), &self.options.settings);
        document.fit(&settings.directory_url, &settings.hosts);
        document
    }

    fn is_due(&self) -> bool {
        renewal::is_due(&self.fitting(), &self.options.settings.hosts, self.now())
    }

    fn refresh_after(&self, refreshed: Option<&StoredDocument>) -> Duration {
        let after =
            renewal::refresh_after(&self.fitting(), &self.options.settings.hosts, self.now());
        match refreshed.map(|it| it.key_change) {
            Some(KeyChange::None) => after,
            Some(_changing) => after.min(renewal::REFRESH_INTERVAL),
            None => renewal::REFRESH_INTERVAL,
        }
    }

    /// Reads the stored state, and adopts changes. `None` if the store does not answer; an order may continue then, since
    /// its writes are fenced.
    pub(crate) async fn refresh(&self) -> Option<StoredDocument> {
        let adopted = self.known_version.load(Ordering::Relaxed);
        match self.store.refresh(adopted).await {
            Ok(mut seen) => {
                self.refreshes.succeeded();
                self.has_refreshed.store(true, Ordering::Relaxed);
                if let Some(document) = seen.document.take() {
                    self.adopt(document, seen.version).await;
                }
                Some(seen)
            }
            Err(error) => {
                if self.refreshes.failed(&error_chain(&error)) {
                    let consequence = self.consequence("serving the current certificate").await;
                    tracing::warn!(
                        error = error_chain(&error),
                        "{}: the ACME state cannot be read; {consequence}",
                        self.options.setting
                    );
                }
                None
            }
        }
    }

    /// What clients get after a failure: this, if there is a certificate.
    pub(crate) async fn consequence(&self, with_certificate: &'static str) -> &'static str {
        match *self.served_until.lock().await {
            Some(_) => with_certificate,
            None => "TLS handshakes fail until there is a certificate",
        }
    }

    /// Stores a state, and adopts it.
    pub(crate) async fn write(
        &self,
        term: u64,
        document: &AcmeDocument,
    ) -> Result<(), DocumentStoreError> {
        let version = self.store.write(term, document).await?;
        self.adopt(document.clone(), version).await;
        Ok(())
    }

    /// Stores the adopted state again, with the key of this process.
    async fn rewrite(&self, term: u64) {
        let setting = self.options.setting;
        match self.write(term, &self.document()).await {
            Ok(()) => tracing::info!("{setting}: the ACME state is encrypted with the new key"),
            Err(error) => tracing::warn!(
                error = error_chain(&error),
                "{setting}: the ACME state is not encrypted with the new key yet; retrying"
            ),
        }
    }

    /// Responds to the challenges and serves the certificate of the state, and only then reports it as adopted.
    async fn adopt(&self, document: AcmeDocument, version: u64) {
        let has_new_certificate = self.known.lock().certificate != document.certificate;
        if self.known.lock().challenges != document.challenges {
            self.answer(&document.challenges);
        }
        if has_new_certificate && let Some(certificate) = &document.certificate {
            let mut served_until = self.served_until.lock().await;
            self.serve(certificate, &mut served_until).await;
        }

        if let Some(failure) = &document.failure {
            let hosts = self.options.settings.hosts.join(" ");
            let sentence = format!("No certificate was issued for {hosts}: {failure}");
            self.failed_order.raise(Problem::warning(PROBLEM, sentence));
        } else {
            self.failed_order.clear();
        }

        *self.known.lock() = document;
        self.known_version.store(version, Ordering::Relaxed);
    }

    fn answer(&self, challenges: &[ChallengeResponse]) {
        let Some(supplied) = self.tls.supplied() else {
            return;
        };
        let validations = challenges.iter().map(challenge_responses::validation);
        let shown = match validations.collect::<Result<_, _>>() {
            Ok(all) => supplied.set_challenges(all).map_err(|it| it.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = shown {
            let setting = self.options.setting;
            tracing::error!(error, "{setting}: cannot respond to TLS-ALPN-01 challenges");
        }
    }

    async fn serve(&self, certificate: &IssuedCertificate, served_until: &mut Option<u64>) {
        let (chain, key) = (&certificate.chain, &certificate.key);
        if let Some(supplied) = self.tls.supplied() {
            supplied.set_certificate(chain.as_bytes(), key.as_bytes());
        }
        // It logs its own errors.
        if self.tls.reload_now().await.is_ok() {
            *served_until = Some(certificate.not_after);
            for host in &self.options.settings.hosts {
                self.options.metrics.expires(host, certificate.not_after());
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
