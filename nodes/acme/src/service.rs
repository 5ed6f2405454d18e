//! The ACME task of a process: refreshes the shared state, adopts changes, and orders certificates while it holds the lease.

mod copies;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_http_client::TlsTrust;
use roadstead_listen::ServerTls;
use roadstead_util::{FailureStreak, Supervisor, error_chain, unix_seconds};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::challenge_responses::{self, ChallengeResponses};
use crate::client::AuthorityClient;
use crate::document::{AcmeDocument, ChallengeResponse, IssuedCertificate};
use crate::store::{ClusterStore, DocumentFile, DocumentStore, DocumentStoreError, KeyChange};
use crate::{AcmeError, AcmeOptions, AcmeStorage, order, renewal, renewal_info};

/// The start waits for the stored certificate, so that the first connection gets it, but no longer than this.
const FIRST_REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// Orders, renews and serves a certificate.
#[derive(derive_more::Debug)]
#[debug("Acme({:?})", self.0.options.settings.hosts)]
pub struct Acme(Arc<AcmeService>);

pub(crate) struct AcmeService {
    pub(crate) options: AcmeOptions,
    pub(crate) store: Box<dyn DocumentStore>,
    pub(crate) client: AuthorityClient,
    answers: ChallengeResponses,
    tls: ServerTls,
    /// The state that this process has adopted.
    known: Mutex<AcmeDocument>,
    /// The last refresh failed, and the log says so.
    failures: FailureStreak,
    /// The store has answered, so copies of its state are not needed any more.
    has_refreshed: AtomicBool,
    /// The expiry of the served certificate. Locked while it is replaced.
    served_until: tokio::sync::Mutex<Option<u64>>,
}

/// The lease to order certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderLease {
    /// This process has it, in this term.
    Held(u64),
    /// Another process has it.
    HeldByOther,
    /// The store does not answer. An order may continue: its writes are fenced.
    Unknown,
}

/// The outcome of a refresh.
pub(crate) struct Refreshed {
    pub(crate) lease: OrderLease,
    /// Live processes that do not respond to the same challenges yet.
    pub(crate) unaware: u32,
    key_change: KeyChange,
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
            answers: ChallengeResponses::default(),
            tls,
            known: Mutex::default(),
            failures: FailureStreak::default(),
            has_refreshed: AtomicBool::new(false),
            served_until: tokio::sync::Mutex::default(),
        });
        let _later = timeout(FIRST_REFRESH_TIMEOUT, copies::refresh_or_serve(&inner)).await;
        Ok(Self(inner))
    }

    /// Responses to HTTP-01 challenges.
    pub fn answers(&self) -> ChallengeResponses {
        self.0.answers.clone()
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
            let needs_rewrite = refreshed.key_change == KeyChange::NeedsRewrite;
            match refreshed.lease {
                OrderLease::Held(term) if work.is_empty() && needs_rewrite => {
                    inner.rewrite(term).await;
                }
                OrderLease::Held(term) if work.is_empty() && inner.is_due() => {
                    work.spawn(order::run(Arc::clone(&inner), term).map(|()| None));
                }
                OrderLease::Held(term) if work.is_empty() && Instant::now() >= ask_at => {
                    work.spawn(renewal_info::run(Arc::clone(&inner), term).map(Some));
                }
                // Its writes would be refused.
                OrderLease::HeldByOther => work.abort_all(),
                OrderLease::Held(_) | OrderLease::Unknown => {}
            }
            tokio::select! {
                () = drain.cancelled() => {}
                Some(ended) = work.join_next() => {
                    if let Ok(Some(again)) = ended {
                        ask_at = Instant::now() + again;
                    }
                }
                () = sleep(inner.refresh_after(&refreshed)) => {}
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
        let mut document = self.document();
        document.fit(
            &self.options.settings.directory_url,
            &self.options.settings.hosts,
        );
        document
    }

    fn is_due(&self) -> bool {
        renewal::is_due(&self.fitting(), &self.options.settings.hosts, self.now())
    }

    fn refresh_after(&self, refreshed: &Refreshed) -> Duration {
        if refreshed.lease == OrderLease::Unknown {
            return renewal::REFRESH_INTERVAL;
        }
        let after =
            renewal::refresh_after(&self.fitting(), &self.options.settings.hosts, self.now());
        match refreshed.key_change {
            KeyChange::None => after,
            KeyChange::Waiting | KeyChange::NeedsRewrite => after.min(renewal::REFRESH_INTERVAL),
        }
    }

    /// Reads the stored state, and adopts changes.
    pub(crate) async fn refresh(&self) -> Refreshed {
        match self.store.refresh().await {
            Ok(seen) => {
                self.failures.end();
                self.has_refreshed.store(true, Ordering::Relaxed);
                if let Some(document) = seen.document {
                    self.adopt(document, seen.version).await;
                }
                Refreshed {
                    lease: seen.lease.map_or(OrderLease::HeldByOther, OrderLease::Held),
                    unaware: seen.unaware,
                    key_change: seen.key_change,
                }
            }
            Err(error) => {
                if self.failures.begin() {
                    let consequence = match *self.served_until.lock().await {
                        Some(_) => "serving the current certificate",
                        None => "TLS handshakes fail until there is a certificate",
                    };
                    tracing::warn!(
                        error = error_chain(&error),
                        "{}: the ACME state cannot be read; {consequence}",
                        self.options.setting
                    );
                }
                Refreshed {
                    lease: OrderLease::Unknown,
                    unaware: 0,
                    key_change: KeyChange::None,
                }
            }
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
        let (has_new_challenges, has_new_certificate) = {
            let known = self.known.lock();
            (
                known.challenges != document.challenges,
                known.certificate != document.certificate,
            )
        };
        if has_new_challenges {
            self.answer(&document.challenges);
        }
        if has_new_certificate && let Some(certificate) = &document.certificate {
            let mut served_until = self.served_until.lock().await;
            self.serve(certificate, &mut served_until).await;
        }
        *self.known.lock() = document;
        self.store.adopted(version);
    }

    fn answer(&self, challenges: &[ChallengeResponse]) {
        self.answers.set(challenges);
        let Some(supplied) = self.tls.supplied() else {
            return;
        };
        let validations = challenges.iter().map(challenge_responses::validation);
        let shown = validations
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| error.to_string())
            .and_then(|all| {
                supplied
                    .set_challenges(all)
                    .map_err(|error| error.to_string())
            });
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
mod tests;
