//! Reloads certificate files that changed.
//!
//! A renewal writes several files, in any order and not at once. So [`ServerTls::watch`] applies a change only when two
//! reads in a row return the same, and [`ServerTls::reload_now`] at once. If the files cannot be used, the previous
//! certificate stays. The same state is not tried twice.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_util::{Alarm, Problem, error_chain, system_clock};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::expiry::Expiry;
use super::serving_config::{ServingConfig, TlsFiles};
use super::{ServerTls, TlsError, TlsOptions};

/// The state of the reload.
pub(super) struct ReloadState {
    /// The files of the last attempt, successful or not.
    tried: ReadResult,
    /// The last read, if it differed from `tried`. It is applied if the next read is the same.
    unsettled: Option<ReadResult>,
    /// The last expiry warning.
    expiry: Expiry,
    /// Clients reject the certificate, or there is none.
    unusable: Alarm,
    nameless: Alarm,
    refused_reload: Alarm,
}

/// The files, or the error of reading them, for comparison.
type ReadResult = Result<Arc<TlsFiles>, String>;

fn comparable(read: &Result<Arc<TlsFiles>, TlsError>) -> ReadResult {
    read.as_ref().cloned().map_err(|error| error_chain(error))
}

impl ReloadState {
    /// Reads the files for the first time.
    pub(super) fn first(options: &TlsOptions) -> Result<(Self, ServingConfig), TlsError> {
        let files = TlsFiles::read(options)?;
        let serving_config = ServingConfig::new(&files, options)?;
        let expiry = Expiry::of(serving_config.not_after, system_clock()());
        expiry.log(options, serving_config.not_after);
        let state = Self {
            tried: Ok(Arc::new(files)),
            unsettled: None,
            expiry,
            unusable: Alarm::default(),
            nameless: Alarm::default(),
            refused_reload: Alarm::default(),
        };
        state.report_validity(options, serving_config.not_after);
        state.report_names(&serving_config);
        Ok((state, serving_config))
    }

    /// Whether to apply this read: it differs from the last attempt, and equals the previous read.
    fn is_due(&mut self, outcome: ReadResult) -> bool {
        if outcome == self.tried {
            self.unsettled = None;
            return false;
        }
        let is_settled = self.unsettled.as_ref() == Some(&outcome);
        self.unsettled = Some(outcome);
        is_settled
    }

    fn log_expiry(&mut self, tls: &ServerTls) {
        let not_after = tls.not_after();
        let expiry = Expiry::of(not_after, system_clock()());
        if expiry != self.expiry {
            expiry.log(&tls.0.options, not_after);
            self.expiry = expiry;
        }
        self.report_validity(&tls.0.options, not_after);
    }

    fn report_names(&self, served: &ServingConfig) {
        let Some(file) = served.nameless.first() else {
            return self.nameless.clear();
        };
        let sentence = format!(
            "The certificate ({}) has no subjectAltName, so Docker, containerd and other Go clients reject it: use one with the registry's name as subjectAltName",
            file.display()
        );
        self.nameless
            .raise(Problem::warning("certificate name", sentence));
    }

    fn report_validity(&self, options: &TlsOptions, not_after: Option<SystemTime>) {
        let sentence = if self.expiry == Expiry::Expired {
            let certificate = options.certificate().display();
            format!("The certificate ({certificate}) has expired, and clients reject it: renew it")
        } else if not_after.is_none() && options.supplied.is_some() {
            "TLS handshakes fail until ACME has issued a certificate: the CA must reach this registry under each name in `letsencrypt.hosts`".to_owned()
        } else {
            return self.unusable.clear();
        };
        self.unusable
            .raise(Problem::outage("certificate", sentence));
    }
}

impl ServerTls {
    /// Checks the files at this interval, forever: run it beside the server, and drop it with the server. A few seconds
    /// are often enough.
    ///
    /// A change is applied when two checks in a row have seen it. Existing connections keep their certificate. An error
    /// is logged once, and the previous certificate stays. An expiring certificate is logged too.
    pub async fn watch(self, every: Duration) -> Infallible {
        let mut ticks = interval_at(Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut state = self.0.state.lock().await;
            let read = self.read().await;
            if state.is_due(comparable(&read)) {
                let _logged = self.attempt(&mut state, read).await;
            }
            state.log_expiry(&self);
        }
    }

    /// Applies the files now, as on SIGHUP. On an error, which is logged and returned, the previous certificate stays.
    pub async fn reload_now(&self) -> Result<(), TlsError> {
        let mut state = self.0.state.lock().await;
        let read = self.read().await;
        self.attempt(&mut state, read).await
    }

    async fn read(&self) -> Result<Arc<TlsFiles>, TlsError> {
        let inner = Arc::clone(&self.0);
        spawn_blocking(move || TlsFiles::read(&inner.options).map(Arc::new))
            .await
            .unwrap_or(Err(TlsError::Ending))
    }

    async fn attempt(
        &self,
        state: &mut ReloadState,
        read: Result<Arc<TlsFiles>, TlsError>,
    ) -> Result<(), TlsError> {
        let outcome = comparable(&read);
        let result = match read {
            Ok(files) => self.build_config(files).await,
            Err(error) => Err(error),
        };
        // Recorded only now, so that a cancelled attempt is repeated.
        state.tried = outcome;
        state.unsettled = None;
        let certificate = self.0.options.certificate().display();
        match result {
            Ok(serving_config) => {
                state.report_names(&serving_config);
                *self.0.served.write() = Arc::new(serving_config);
                tracing::info!(%certificate, "certificate reloaded for new connections");
                state.refused_reload.clear();
                state.log_expiry(self);
                Ok(())
            }
            Err(error) => {
                tracing::error!(
                    %certificate, error = error_chain(&error),
                    "could not reload the certificate; still serving the previous one"
                );

                let sentence = format!(
                    "The certificate could not be reloaded, and the previous one stays until a restart, which would fail: {}",
                    error_chain(&error)
                );
                state
                    .refused_reload
                    .raise(Problem::warning("certificate renewal", sentence));
                Err(error)
            }
        }
    }

    async fn build_config(&self, files: Arc<TlsFiles>) -> Result<ServingConfig, TlsError> {
        let inner = Arc::clone(&self.0);
        spawn_blocking(move || ServingConfig::new(&files, &inner.options))
            .await
            .unwrap_or(Err(TlsError::Ending))
    }
}
