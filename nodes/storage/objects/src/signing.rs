//! Logins that may read and write, but not sign URLs; and stores that refuse signed URLs.
//!
//! Redirects, and the links of a single registry, can do without signatures. After a failure they do, for a minute at a time.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_storage_driver::UrlMethod;
use roadstead_util::system_clock;
use tokio::time::Instant;

use crate::fence::{self, LIFETIME};
use crate::{Failure, FailureCause, ObjectService, SignatureValidity, probe_key, xml_element};

/// After a failure, no signature is requested until this time is over: an operator may have allowed it since.
const RETRY_AFTER: Duration = Duration::from_mins(1);
/// The store refuses a redirect only to the client. So the registry tries a signed URL itself, this often while it redirects.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// A client waits for that check. Its answer is a short error.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_SIZE: usize = 64 << 10;

/// A policy of the store may refuse only URLs with a long life. So each with a longer one than this is tried first.
const USUAL_LIFETIME: Duration = Duration::from_mins(20);

/// Whether signatures work, as far as known.
#[derive(Debug)]
pub struct SigningRight {
    /// The role that a login without the right needs.
    role: &'static str,
    state: Mutex<SigningState>,
}

#[derive(Debug, Default)]
struct SigningState {
    /// The next try, and the last failure.
    suspended: Option<(Instant, String)>,
    checked_at: Option<Instant>,
    /// The shortest lifetime of a URL that was refused, and logged, since such a URL last worked.
    refused_lifetime: Option<Duration>,
}

impl SigningRight {
    pub(crate) fn new(role: &'static str) -> Self {
        Self {
            role,
            state: Mutex::default(),
        }
    }

    /// The failure of a login without the right.
    pub fn missing(&self, what: &str, error: &str) -> Failure {
        let role = self.role;
        let message = format!("this login cannot sign requests ({error}): grant it {role}");
        unsigned(what, message)
    }

    /// Ends the pause after a failure.
    pub fn retry_now(&self) {
        if let Some((retry_at, _)) = &mut self.state.lock().suspended {
            *retry_at = Instant::now();
        }
    }

    /// Fails during a pause. Else returns whether this caller has to check a signature at the store.
    fn begin(&self, what: &str, is_redirect: bool) -> Result<bool, Failure> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let needs_check = match &mut state.suspended {
            Some((retry_at, reason)) if now < *retry_at => {
                return Err(unsigned(what, reason.clone()));
            }
            Some((retry_at, _)) => {
                *retry_at = now + RETRY_AFTER;
                true
            }
            None => is_redirect && state.checked_at.is_none_or(|at| now >= at + CHECK_EVERY),
        };
        if needs_check {
            state.checked_at = Some(now);
        }
        Ok(needs_check)
    }

    /// Begins a pause. The first one is logged.
    fn suspend(&self, what: &str, failure: &Failure) -> Failure {
        let error = failure.details();
        let pause = (Instant::now() + RETRY_AFTER, error.clone());
        let is_first = self.state.lock().suspended.replace(pause).is_none();
        if is_first && failure.cause == FailureCause::Unsigned {
            tracing::warn!(
                error,
                "this login cannot sign URLs: this process sends all blobs itself, and garbage collection needs the \
                 registry to be stopped; grant it {}",
                self.role
            );
        } else if is_first {
            tracing::warn!(
                error,
                "signed URLs of the storage do not work: this process sends all blobs itself, and garbage collection may need \
                 the registry to be stopped; it tries again every minute"
            );
        }
        unsigned(what, error)
    }

    /// The failure of a redirect whose URL would have to last too long.
    fn refuse_lifetime(&self, what: &str, lifetime: Duration, reason: &str) -> Failure {
        let refused = &mut self.state.lock().refused_lifetime;
        if refused.is_none_or(|logged| lifetime < logged) {
            *refused = Some(lifetime);
            let minutes = lifetime.as_secs() / 60;
            tracing::info!(
                minutes,
                "{reason}: this process sends a blob itself if its client needs the URL for so long"
            );
        }
        unsigned(what, reason.to_owned())
    }

    fn resume(&self) {
        if self.state.lock().suspended.take().is_some() {
            tracing::info!("signed URLs of the storage work again");
        }
    }
}

/// A request that has to do without a signature in its URL.
pub fn unsigned(what: &str, message: String) -> Failure {
    Failure::lost(what, io::ErrorKind::PermissionDenied, message).with_cause(FailureCause::Unsigned)
}

/// The URL of a redirect. After [`FailureCause::Unsigned`], the registry sends the blob itself.
pub async fn redirect(
    service: &dyn ObjectService,
    key: &str,
    method: UrlMethod,
    lifetime: Duration,
) -> Result<String, Failure> {
    let (what, right) = (service.describe("sign", key), &service.bucket().signing);
    if !service.login_outlasts(lifetime).await {
        let reason = "the temporary credentials of the storage end before a redirect would";
        return Err(right.refuse_lifetime(&what, lifetime, reason));
    }

    let valid = validity(service, lifetime).await;
    let url = optional(service, key, true, service.read_url(key, method, valid)).await?;
    if lifetime > USUAL_LIFETIME && check(service, lifetime).await.is_err() {
        let reason = "the storage refuses signed URLs with a long life";
        return Err(right.refuse_lifetime(&what, lifetime, reason));
    }

    let mut state = right.state.lock();
    state
        .refused_lifetime
        .take_if(|refused| *refused <= lifetime);
    Ok(url)
}

/// By the store's clock. If its responses have no date, this machine's clock has to do.
async fn validity(service: &dyn ObjectService, lifetime: Duration) -> SignatureValidity {
    let since = fence::store_time(service)
        .await
        .unwrap_or_else(|_| system_clock()());
    SignatureValidity { since, lifetime }
}

/// Signs the write of a link. After [`FailureCause::Unsigned`], a single registry writes it without a fence.
pub async fn link<T>(
    service: &dyn ObjectService,
    key: &str,
    signing: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    if fence::is_required(service) {
        return signing.await;
    }
    optional(service, key, false, signing).await
}

async fn optional<T>(
    service: &dyn ObjectService,
    key: &str,
    is_redirect: bool,
    signing: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let (what, right) = (service.describe("sign", key), &service.bucket().signing);
    let needs_check = right.begin(&what, is_redirect)?;
    let signed = async {
        if needs_check {
            let mut checked = check(service, LIFETIME).await;
            if checked.is_err() && service.forget_key().await {
                checked = check(service, LIFETIME).await;
            }
            checked?;
            right.resume();
        }
        signing.await
    };
    signed.await.map_err(|failure| match failure.kind {
        // The client has left.
        io::ErrorKind::Interrupted => failure,
        _ => right.suspend(&what, &failure),
    })
}

/// Reads an object that does not exist by a signed URL. Only a refusal counts: an outage says nothing about signatures.
async fn check(service: &dyn ObjectService, lifetime: Duration) -> Result<(), Failure> {
    let (key, valid) = (probe_key(service), validity(service, lifetime).await);
    let url = service.read_url(&key, UrlMethod::Get, valid).await?;
    let what = service.describe("get", &key);
    let request = http::Request::get(url).body(String::new());
    let request = request.map_err(|error| Failure::invalid(&what, error.to_string()))?;
    let client = service.connection().client();
    let Ok(answer) = client.fetch(request, CHECK_TIMEOUT, CHECK_SIZE).await else {
        return Ok(());
    };

    // The store's message may repeat the URL.
    let message =
        "the store refuses signed URLs: allow them in its policies, and check this machine's clock";
    let status = answer.status().as_u16();
    let body = String::from_utf8_lossy(answer.body());
    let failure = Failure::refused(&what, status, xml_element(&body, "Code"), message);
    if matches!(status, 400..=403) && failure.is_refusal() {
        return Err(failure);
    }
    Ok(())
}
