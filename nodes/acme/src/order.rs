//! An order, from the intent to the certificate. Each step is stored before it is taken.
//!
//! ```text
//!  intent ──▶ account ──▶ order ──▶ challenges ──▶ every process responds ──▶ "ready" ──▶ finalized ──▶ certificate
//!    │           │          │           │                                                                  │
//!    ▼           ▼          ▼           ▼                                                                  ▼
//!  delays      reused     continued   answered by                                                     served by all
//!  the next    by all     by another  all processes                                                   processes
//!  order                  process
//! ```
//! The authority knows nothing of the lease: a process that resumes after a pause may still send one request. But every new
//! order needs an intent, which is written under the lease and delays the next order. So there is at most one order for each
//! intent, and the delays limit the intents.

use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeStatus, ChallengeType,
    Error as ApiError, Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use roadstead_config::{Challenge, LetsEncryptSettings};
use roadstead_util::error_chain;
use tokio::time::{Instant, sleep, timeout};

use crate::document::{
    AcmeDocument, ChallengeResponse, InvalidCertificate, IssuedCertificate, PendingOrder,
};
use crate::service::AcmeService;
use crate::store::DocumentStoreError;
use crate::{AcmeError, external_key, renewal};

/// For one attempt. Authorities validate within seconds, and sign within minutes.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(10);

/// How long an order waits until all processes can respond to the challenges. The authority cannot reach a process that was
/// silent for as long.
const READINESS_TIMEOUT: Duration = Duration::from_secs(40);
const READINESS_INTERVAL: Duration = Duration::from_millis(500);

/// Between queries for the status of an order.
const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(500))
    .backoff(1.5)
    .timeout(Duration::from_mins(3));

/// Attempts for one order at most, where the authority does not report a failure.
const ATTEMPTS_PER_ORDER: u32 = 5;

/// A stored error is cut to this length: authorities send long ones.
const FAILURE_BYTES: usize = 500;

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum OrderFailure {
    #[error("ACME request failed")]
    Api(#[from] ApiError),
    #[error("the authority could not validate the names: {0}")]
    Invalid(String),
    #[error("the authority offers no {0} for {1}")]
    NotOffered(&'static str, String),
    #[error("the order took longer than {ATTEMPT_TIMEOUT:?}")]
    Slow,
    #[error("the issued certificate cannot be used")]
    InvalidCertificate(#[from] InvalidCertificate),
    #[error("cannot create the certificate request")]
    Made(#[from] rcgen::Error),
    /// Without the cause, which would quote the account's private key.
    #[error("the stored ACME account is damaged")]
    Account,
    #[error(transparent)]
    Options(#[from] AcmeError),
    #[error(transparent)]
    Store(#[from] DocumentStoreError),
}

/// How to continue after a failure.
#[derive(Debug, PartialEq, Eq)]
enum OrderRecovery {
    /// Retry the same order.
    Retry,
    /// Drop the order.
    DropOrder,
    /// Drop account and order: the authority does not know the account.
    DropAccount,
    /// Wait longer: the authority's rate limit is reached.
    Wait,
    /// Stop: another process has the lease, or the state cannot be written.
    Stop,
}

impl OrderFailure {
    fn remedy(&self) -> OrderRecovery {
        match self {
            Self::Api(ApiError::Api(problem)) => remedy(problem),
            Self::Api(_) | Self::Slow => OrderRecovery::Retry,
            Self::Invalid(_)
            | Self::NotOffered(..)
            | Self::InvalidCertificate(_)
            | Self::Options(_)
            | Self::Made(_) => OrderRecovery::DropOrder,
            Self::Account => OrderRecovery::DropAccount,
            Self::Store(_) => OrderRecovery::Stop,
        }
    }
}

fn remedy(problem: &Problem) -> OrderRecovery {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    match kind.strip_prefix("urn:ietf:params:acme:error:") {
        Some("rateLimited") => OrderRecovery::Wait,
        Some("accountDoesNotExist") => OrderRecovery::DropAccount,
        Some("serverInternal" | "badNonce") => OrderRecovery::Retry,
        _ => OrderRecovery::DropOrder,
    }
}

/// One attempt to get a certificate. Stores its outcome.
pub(crate) async fn run(inner: Arc<AcmeService>, term: u64) {
    let mut attempt = OrderAttempt {
        inner: &inner,
        setting: inner.options.setting,
        settings: &inner.options.settings,
        term,
        document: inner.fitting(),
    };
    let tried = timeout(ATTEMPT_TIMEOUT, attempt.certify()).await;
    let tried = tried.unwrap_or(Err(OrderFailure::Slow));
    let setting = inner.options.setting;
    match tried {
        Ok(()) => {
            tracing::info!(
                hosts = inner.options.settings.hosts.join(" "),
                "{setting}: a certificate was issued"
            );
            inner.options.metrics.ordered(true);
        }
        Err(failure) if failure.remedy() == OrderRecovery::Stop => {
            tracing::warn!(
                error = error_chain(&failure),
                "{setting}: order stopped; another process continues it"
            );
        }
        Err(failure) => attempt.failed(&failure).await,
    }
}

struct OrderAttempt<'a> {
    inner: &'a AcmeService,
    setting: &'static str,
    settings: &'a LetsEncryptSettings,
    term: u64,
    document: AcmeDocument,
}

impl OrderAttempt<'_> {
    /// The steps of an order.
    async fn certify(&mut self) -> Result<(), OrderFailure> {
        self.store_intent().await?;
        let account = self.account().await?;
        let mut order = self.order(&account).await?;
        if order.state().status == OrderStatus::Pending {
            self.answer(&mut order).await?;
            self.wait_for_all_processes().await?;
            self.validate(&mut order).await?;
        }
        if order.state().status == OrderStatus::Ready {
            let request = self.request()?;
            order.finalize_csr(&request).await?;
        }
        if order.state().status == OrderStatus::Invalid {
            return Err(OrderFailure::Invalid(reasons(&mut order).await));
        }
        let chain = order.poll_certificate(&POLLING).await?;
        self.issued(chain).await
    }

    async fn write(&self) -> Result<(), DocumentStoreError> {
        self.inner.write(self.term, &self.document).await
    }

    /// Delays the next order, even if this process dies now.
    async fn store_intent(&mut self) -> Result<(), OrderFailure> {
        let document = &mut self.document;
        if document.order.is_none() || !document.under_way {
            document.tries = document.tries.saturating_add(1);
            document.not_before = self.inner.now() + renewal::pause(document.tries, random());
            document.under_way = true;
            self.write().await?;
        }
        Ok(())
    }

    async fn account(&mut self) -> Result<Account, OrderFailure> {
        let http = Box::new(self.inner.client.clone());
        let builder = Account::builder_with_http(http);
        if let Some(kept) = self.document.account.clone() {
            let credentials: AccountCredentials =
                serde_json::from_value(kept).map_err(|_quotes_the_key| OrderFailure::Account)?;
            return Ok(builder.from_credentials(credentials).await?);
        }
        let settings = self.settings;
        let contact = settings.email.as_ref().map(|it| format!("mailto:{it}"));
        let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = settings.external_account.as_ref();
        let external = external.map(external_key).transpose()?;
        let directory = settings.directory_url.clone();
        let (account, credentials) = builder.create(&new, directory, external.as_ref()).await?;
        tracing::info!(
            directory = settings.directory_url,
            "{}: registered with the authority",
            self.setting
        );
        let kept = serde_json::to_value(credentials);
        self.document.account = Some(kept.map_err(|_quotes_the_key| OrderFailure::Account)?);
        self.write().await?;
        Ok(account)
    }

    /// The stored order, or a new one.
    async fn order(&mut self, account: &Account) -> Result<Order, OrderFailure> {
        let settings = self.settings;
        if let Some(kept) = &self.document.order {
            tracing::info!("{}: continuing the stored order", self.setting);
            return Ok(account.order(kept.url.clone()).await?);
        }
        let key = KeyPair::generate()?.serialize_pem();
        let names = settings.hosts.iter().cloned().map(Identifier::Dns);
        let names: Vec<Identifier> = names.collect();
        let order = account.new_order(&NewOrder::new(&names)).await?;
        self.document.order = Some(PendingOrder {
            url: order.url().to_owned(),
            hosts: settings.hosts.clone(),
            key,
        });
        self.write().await?;
        tracing::info!(
            hosts = settings.hosts.join(" "),
            "{}: ordering a certificate",
            self.setting
        );
        Ok(order)
    }

    /// Stores the responses to the challenges, for all processes.
    async fn answer(&mut self, order: &mut Order) -> Result<(), OrderFailure> {
        let mut answers = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let host = authorization.identifier().to_string();
            let (kind, name) = self.kind();
            let Some(challenge) = authorization.challenge(kind) else {
                return Err(OrderFailure::NotOffered(name, host));
            };
            answers.push(ChallengeResponse {
                token: challenge.token.clone(),
                authorization: challenge.key_authorization().as_str().to_owned(),
                host,
            });
        }
        if self.document.challenges != answers {
            self.document.challenges = answers;
            self.write().await?;
        }
        Ok(())
    }

    fn kind(&self) -> (ChallengeType, &'static str) {
        match self.settings.challenge {
            Challenge::TlsAlpn01 => (ChallengeType::TlsAlpn01, "tls-alpn-01"),
            Challenge::Http01 => (ChallengeType::Http01, "http-01"),
        }
    }

    /// Waits for all processes, since the authority may reach any of them.
    async fn wait_for_all_processes(&self) -> Result<(), OrderFailure> {
        let deadline = Instant::now() + READINESS_TIMEOUT;
        loop {
            // After a pause, this process may have lost the lease, or regained it with another term.
            match self.inner.refresh().await.map(|it| (it.lease, it.unaware)) {
                Some((lease, _)) if lease != Some(self.term) => {
                    return Err(DocumentStoreError::Fenced.into());
                }
                Some((_, 0)) => return Ok(()),
                Some((_, processes)) if Instant::now() >= deadline => {
                    tracing::warn!(
                        processes,
                        "{}: some processes do not respond to the challenges yet",
                        self.setting
                    );
                    return Ok(());
                }
                _ => {}
            }
            sleep(READINESS_INTERVAL).await;
        }
    }

    async fn start_challenges(&self, order: &mut Order) -> Result<(), ApiError> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            let is_pending = authorization.status == AuthorizationStatus::Pending;
            if let Some(mut challenge) = authorization.challenge(self.kind().0)
                && is_pending
                && challenge.status == ChallengeStatus::Pending
            {
                challenge.set_ready().await?;
            }
        }
        Ok(())
    }

    async fn validate(&self, order: &mut Order) -> Result<(), OrderFailure> {
        let validated = match self.start_challenges(order).await {
            Ok(()) => order.poll_ready(&POLLING).await,
            // A validation may fail before the authority has answered the request for it.
            Err(ApiError::Api(problem)) if remedy(&problem) == OrderRecovery::DropOrder => {
                Err(ApiError::Api(problem))
            }
            Err(error) => return Err(error.into()),
        };
        match validated {
            Ok(_ready_or_invalid) => Ok(()),
            // The order has only the status; its authorizations have the reasons.
            Err(ApiError::Api(problem)) => {
                let why = Some(reasons(order).await).filter(|why| !why.is_empty());
                let why = why.unwrap_or_else(|| problem.to_string());
                Err(OrderFailure::Invalid(why))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// A certificate signing request with the stored key, so that another process would send the same one.
    fn request(&self) -> Result<Vec<u8>, OrderFailure> {
        let key = self.document.order.as_ref();
        let key = KeyPair::from_pem(key.map_or("", |order| &order.key))?;
        let mut params = CertificateParams::new(self.settings.hosts.clone())?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&key)?.der().to_vec())
    }

    async fn issued(&mut self, chain: String) -> Result<(), OrderFailure> {
        let order = self.document.order.take();
        let mut certificate =
            IssuedCertificate::of(chain, order.map_or_default(|order| order.key))?;
        if !certificate.is_for(&self.settings.hosts) {
            return Err(InvalidCertificate::Malformed.into());
        }
        certificate.renew_at = renewal::renew_at(&certificate, random());
        self.document = AcmeDocument {
            certificate: Some(certificate),
            account: self.document.account.take(),
            directory: std::mem::take(&mut self.document.directory),
            ..AcmeDocument::default()
        };
        self.write().await?;
        Ok(())
    }

    /// Logs and stores the failure, and when the next attempt may begin.
    async fn failed(&mut self, failure: &OrderFailure) {
        let consequence = self.inner.consequence("serving the current one").await;
        let (document, now) = (&mut self.document, self.inner.now());
        let mut pause = renewal::pause(document.tries, random());
        match failure.remedy() {
            OrderRecovery::Retry if !document.tries.is_multiple_of(ATTEMPTS_PER_ORDER) => {}
            OrderRecovery::Retry | OrderRecovery::DropOrder => document.order = None,
            OrderRecovery::DropAccount => (document.account, document.order) = (None, None),
            OrderRecovery::Wait => pause = pause.max(renewal::LIMITED_PAUSE),
            OrderRecovery::Stop => {}
        }
        if document.order.is_none() {
            document.challenges.clear();
        }
        document.under_way = false;
        document.not_before = now + pause;
        let mut words = error_chain(failure);
        words.truncate(words.floor_char_boundary(FAILURE_BYTES));
        tracing::error!(
            error = words,
            tries = document.tries,
            again_in = ?Duration::from_secs(pause),
            "{}: no certificate was issued; {consequence}",
            self.setting
        );
        document.failure = Some(words);
        self.inner.options.metrics.ordered(false);
        if let Err(error) = self.write().await {
            tracing::warn!(
                error = error_chain(&error),
                "{}: the failure cannot be stored; another process may try again at once",
                self.setting
            );
        }
    }
}

/// The authority's errors for the names that it could not validate.
async fn reasons(order: &mut Order) -> String {
    let mut reasons = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if authorization.refresh().await.is_err() {
            continue;
        }
        let host = authorization.identifier().to_string();
        let said = authorization
            .challenges
            .iter()
            .filter_map(|one| one.error.as_ref());
        reasons.extend(said.map(|problem| format!("{host}: {problem}")));
    }
    reasons.join("; ")
}

pub(crate) fn random() -> u32 {
    getrandom::u32().unwrap_or(u32::MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::tests::process;

    #[tokio::test(start_paused = true)]
    async fn an_attempt_of_an_earlier_term_stops_waiting() {
        let (inner, _requests) = process(&roadstead_util::system_clock());
        let attempt = OrderAttempt {
            inner: &inner,
            setting: inner.options.setting,
            settings: &inner.options.settings,
            term: 0,
            document: inner.fitting(),
        };
        let waited = timeout(ATTEMPT_TIMEOUT, attempt.wait_for_all_processes()).await;
        assert_eq!(waited.unwrap().unwrap_err().remedy(), OrderRecovery::Stop);
    }
}
