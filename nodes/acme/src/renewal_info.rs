//! The authority's suggested renewal time (RFC 9773): earlier than usual if it has to revoke the certificate.

use std::sync::Arc;
use std::time::Duration;

use instant_acme::{Account, AccountCredentials, CertificateIdentifier, Error as ApiError};
use roadstead_util::error_chain;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::document::AcmeDocument;
use crate::order::random;
use crate::renewal;
use crate::service::AcmeService;

/// Bounds for the interval that the authority asks for.
const MAX_INTERVAL: Duration = Duration::from_hours(24);
const MIN_INTERVAL: Duration = Duration::from_hours(1);

/// Requests the suggested time once, and stores it. Returns when to ask again.
pub(crate) async fn run(inner: Arc<AcmeService>, term: u64) -> Duration {
    let mut document = inner.document();
    // An authority must not postpone the replacement of another one's certificate.
    if renewal::planned(&document, &inner.options.settings.hosts) == 0 {
        return renewal::REFRESH_INTERVAL;
    }
    let answered = tokio::time::timeout(MIN_INTERVAL, ask(&inner, &document)).await;
    let (window, again) = match answered {
        Ok(Ok(Some(info))) => info,
        // The authority does not support RFC 9773.
        Ok(Ok(None)) => return MAX_INTERVAL,
        Ok(Err(error)) => {
            let error = error_chain(&error);
            tracing::debug!(error, "the authority's renewal information is unavailable");
            return MIN_INTERVAL;
        }
        Err(_elapsed) => return MIN_INTERVAL,
    };
    if let Some(certificate) = &mut document.certificate
        && let Some(at) = renewal::suggested(certificate, window, inner.now(), random())
    {
        certificate.renew_at = at;
        let setting = inner.options.setting;
        match inner.write(term, &document).await {
            Ok(()) => {
                tracing::info!(
                    seconds_since_1970 = at,
                    "{setting}: the authority suggests another renewal time"
                );
            }
            Err(error) => {
                tracing::debug!(
                    error = error_chain(&error),
                    "the suggested renewal time cannot be stored"
                );
            }
        }
    }
    again.clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// The suggested window in seconds since 1970, and when to ask again.
type RenewalInfo = ((u64, u64), Duration);

async fn ask(
    inner: &AcmeService,
    document: &AcmeDocument,
) -> Result<Option<RenewalInfo>, ApiError> {
    let (Some(kept), Some(certificate)) = (&document.account, &document.certificate) else {
        return Ok(None);
    };
    let Ok(leaf) = CertificateDer::from_pem_slice(certificate.chain.as_bytes()) else {
        return Ok(None);
    };
    // Authorities with RFC 9773 put their key identifier into certificates.
    let Ok(id) = CertificateIdentifier::try_from(&leaf) else {
        return Ok(None);
    };
    // The next order reports damaged credentials.
    let Ok(credentials) = serde_json::from_value::<AccountCredentials>(kept.clone()) else {
        return Ok(None);
    };
    let builder = Account::builder_with_http(Box::new(inner.client.clone()));
    let account = builder.from_credentials(credentials).await?;
    match account.renewal_info(&id).await {
        Ok((info, again)) => {
            let seconds = |time: i64| u64::try_from(time).unwrap_or_default();
            let window = info.suggested_window;
            let start = seconds(window.start.unix_timestamp());
            let end = seconds(window.end.unix_timestamp());
            Ok(Some(((start, end), again)))
        }
        Err(ApiError::Unsupported(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
