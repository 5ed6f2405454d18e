//! A strict store in this process: it lists by key, requires equal parts and known entity tags, has the limits of [`rules`],
//! and can lose answers.

mod request_checks;
pub(crate) mod rules;
mod service;
mod state;
mod uploads;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use roadstead_config::{S3Parts, S3Settings};
use s3s::auth::SimpleAuth;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::server::{ADMIN, credentials};
use request_checks::CheckedService;
use rules::Rules;
pub(crate) use state::Refuse;
use state::State;

/// The smallest part in S3.
const PART: u64 = 5 << 20;
const BUCKET: &str = "strict";

/// The bucket's content, and the store's faults.
#[derive(Clone, Default)]
pub(crate) struct Strict(Arc<Inner>);

#[derive(Default)]
struct Inner {
    rules: Rules,
    state: Mutex<State>,
    /// Keys per page; 0: as in S3.
    page: AtomicUsize,
    /// How many completions succeed and are answered with an error.
    lose: AtomicUsize,
    /// Parts whose copies are held up.
    held: watch::Sender<Hold>,
    /// Requested copies, and finished ones.
    asked: AtomicUsize,
    copies: AtomicUsize,
    /// Requested completions.
    completions: AtomicUsize,
}

#[derive(Default)]
struct Hold {
    parts: Range<i32>,
    /// How often held-up copies were dropped.
    lost: usize,
}

#[expect(
    clippy::disallowed_methods,
    reason = "a store stamps objects with the system time"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

impl Strict {
    /// Serves an empty bucket, and returns options for it.
    pub(crate) async fn start() -> (Self, S3Settings) {
        Self::with(Rules::default()).await
    }

    /// The same, with the rules of another store.
    pub(crate) async fn with(rules: Rules) -> (Self, S3Settings) {
        let strict = Self(Arc::new(Inner {
            rules,
            ..Inner::default()
        }));
        strict.state().versions = rules.keeps_versions.then(BTreeMap::new);
        let checked = CheckedService {
            service: strict.service(),
            ahead: rules.is_ahead,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let checked = checked.clone();
                let service = service_fn(move |request| checked.clone().call(request));
                tokio::spawn(async move {
                    let server = Builder::new(TokioExecutor::new());
                    // Clients may disconnect at any time.
                    drop(server.serve_connection(TokioIo::new(stream), service).await);
                });
            }
        });
        let options = S3Settings {
            endpoint: Some(format!("http://{address}")),
            force_path_style: true,
            credentials: Some(credentials(ADMIN)),
            parts: S3Parts {
                chunk: PART,
                copy_chunk: PART,
                copy_threshold: PART,
                copy_concurrency: 4,
            },
            ..S3Settings::new(BUCKET)
        };
        (strict, options)
    }

    fn service(&self) -> S3Service {
        let mut service = S3ServiceBuilder::new(self.clone());
        service.set_auth(SimpleAuth::from_single(ADMIN.0, ADMIN.1));
        // The clock of the store is checked in [`request_checks`].
        let mut config = S3Config::default();
        config.presigned_url_max_skew_time_secs = u32::MAX;
        service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        service.build()
    }

    pub(crate) fn pages_of(&self, keys: usize) {
        self.0.page.store(keys, Ordering::Relaxed);
    }

    pub(crate) fn lose_completions(&self, count: usize) {
        self.0.lose.store(count, Ordering::Relaxed);
    }

    /// Holds up copies of these part numbers.
    pub(crate) fn hold(&self, parts: Range<i32>) {
        self.0.held.send_modify(|held| held.parts = parts);
    }

    /// Copies everything from now on, and drops copies that were held up.
    pub(crate) fn lose_held(&self) {
        self.0.held.send_modify(|held| {
            held.parts = 0..0;
            held.lost += 1;
        });
    }

    /// Waits for so many requested copies.
    pub(crate) async fn asked(&self, parts: usize) {
        while self.all_asked() < parts {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits for so many finished copies.
    pub(crate) async fn copied(&self, parts: usize) {
        while self.copies() < parts {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Refuses to complete the present uploads.
    pub(crate) fn refuse_completions_of_all_begun(&self, refuse: Refuse) {
        for upload in self.state().uploads.values_mut() {
            upload.refuse = Some(refuse);
        }
    }

    pub(crate) fn all_asked(&self) -> usize {
        self.0.asked.load(Ordering::Relaxed)
    }

    pub(crate) fn copies(&self) -> usize {
        self.0.copies.load(Ordering::Relaxed)
    }

    pub(crate) fn completions(&self) -> usize {
        self.0.completions.load(Ordering::Relaxed)
    }

    pub(crate) fn uploads(&self) -> usize {
        self.state().uploads.len()
    }

    /// The key with the most writes and removals.
    pub(crate) fn most_versions(&self) -> Option<(String, usize)> {
        let state = self.state();
        let versions = state.versions.iter().flatten();
        let versions = versions.map(|(key, versions)| (key.clone(), *versions));
        versions.max_by_key(|(_, versions)| *versions)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect("not poisoned")
    }
}

fn index<N: TryInto<usize>>(number: N) -> usize {
    number.try_into().ok().expect("fits")
}
