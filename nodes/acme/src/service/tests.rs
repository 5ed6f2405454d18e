//! A process with a valid certificate.

use std::sync::atomic::AtomicUsize;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use roadstead_config::{CertificateSource, LetsEncryptSettings, TlsSettings};
use roadstead_listen::TlsOptions;
use roadstead_util::Clock;

use super::*;

const DAY: Duration = Duration::from_hours(24);

/// A cluster's record with one process. Counts refreshes and writes, which are entries of the cluster's log.
#[derive(Default)]
struct Counted {
    stored: Mutex<(u64, AcmeDocument)>,
    requests: Arc<AtomicUsize>,
}

#[async_trait]
impl DocumentStore for Counted {
    async fn refresh(&self, adopted: u64) -> Result<StoredDocument, DocumentStoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let (version, document) = self.stored.lock().clone();
        let is_new = adopted != version;
        Ok(StoredDocument {
            version,
            document: is_new.then_some(document),
            lease: Some(1),
            unaware: 0,
            key_change: KeyChange::None,
        })
    }

    async fn write(&self, _term: u64, document: &AcmeDocument) -> Result<u64, DocumentStoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut stored = self.stored.lock();
        *stored = (stored.0 + 1, document.clone());
        Ok(stored.0)
    }

    async fn leave(&self) {}
}

/// Follows the runtime's time, which is paused.
fn clock() -> Clock {
    let (began, at) = (Instant::now(), UNIX_EPOCH + 10_000 * DAY);
    Arc::new(move || at + began.elapsed())
}

fn hosts() -> Vec<String> {
    vec!["a.example".to_owned()]
}

/// To be renewed after this time.
fn certificate(now: SystemTime, good_for: Duration) -> IssuedCertificate {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(hosts()).unwrap();
    let chain = params.self_signed(&key).unwrap().pem();
    let mut certificate = IssuedCertificate::of(chain, key.serialize_pem()).unwrap();
    let renew_at = now + good_for;
    certificate.renew_at = renew_at.duration_since(UNIX_EPOCH).unwrap().as_secs();
    certificate
}

/// A process, and its number of refreshes and writes.
pub(crate) fn process(clock: &Clock) -> (Arc<AcmeService>, Arc<AtomicUsize>) {
    let stored = Counted::default();
    let requests = Arc::clone(&stored.requests);
    let source = CertificateSource::LetsEncrypt(Box::new(LetsEncryptSettings::new(hosts())));
    let tls = ServerTls::load(TlsOptions::new(TlsSettings::new(source)));
    let options = AcmeOptions {
        setting: "letsencrypt",
        settings: LetsEncryptSettings {
            directory_url: "https://ca.invalid/directory".to_owned(),
            challenge: roadstead_config::Challenge::Http01,
            ..LetsEncryptSettings::new(hosts())
        },
        storage: AcmeStorage::Path("unused".into()),
        clock: Arc::clone(clock),
        metrics: roadstead_telemetry::metrics::Metrics::new("1", clock()).certificates(),
    };
    let inner = AcmeService {
        store: Box::new(stored),
        client: AuthorityClient::new(TlsTrust::system()),
        options,
        tls: tls.unwrap(),
        known: Arc::default(),
        known_version: AtomicU64::new(0),
        refreshes: Worker::new(PROBLEM, "the ACME state cannot be read"),
        failed_order: Alarm::default(),
        has_refreshed: AtomicBool::new(false),
        served_until: tokio::sync::Mutex::default(),
    };
    (Arc::new(inner), requests)
}

#[tokio::test(start_paused = true)]
async fn an_idle_process_refreshes_seldom() {
    let clock = clock();
    let (inner, requests) = process(&clock);
    let term = inner.refresh().await.unwrap().lease.unwrap();
    let document = AcmeDocument {
        directory: inner.options.settings.directory_url.clone(),
        certificate: Some(certificate(clock(), 2 * DAY)),
        ..AcmeDocument::default()
    };
    inner.write(term, &document).await.unwrap();
    requests.store(0, Ordering::Relaxed);
    let drain = CancellationToken::new();
    let running = tokio::spawn(Acme(Arc::clone(&inner)).run(drain.clone()));
    sleep(DAY).await;
    let in_a_day = requests.load(Ordering::Relaxed);
    assert!((24..=300).contains(&in_a_day), "{in_a_day} in a day");
    // Before the renewal, all processes refresh often enough to count as live.
    sleep(DAY.saturating_sub(Duration::from_mins(5))).await;
    requests.store(0, Ordering::Relaxed);
    sleep(Duration::from_mins(1)).await;
    let in_a_minute = requests.load(Ordering::Relaxed);
    assert!(in_a_minute >= 9, "{in_a_minute} in a minute");
    drain.cancel();
    running.await.unwrap();
}

/// The renewal time is requested soon after a first order that took several attempts.
#[tokio::test(start_paused = true)]
async fn without_a_certificate_the_renewal_time_is_requested_soon() {
    let (inner, _asked) = process(&clock());
    let again = renewal_info::run(inner, 1).await;
    assert_eq!(again, renewal::REFRESH_INTERVAL);
}
