//! Signatures: with the key of a service account, or by a request to Google for accounts without one.

use std::io;
use std::time::{Duration, SystemTime};

use http::{HeaderName, HeaderValue, Method};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer as _};
use roadstead_objects::{Failure, SignatureValidity};

use super::{GoogleService, LoginRights};

/// For Google's signature. A firewall may drop the request, and the client's deadline must leave time to do without.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const IF_GENERATION: HeaderName = HeaderName::from_static("x-goog-if-generation-match");

#[expect(
    clippy::disallowed_methods,
    reason = "the library signs by this machine's clock, which is compared with the store's here"
)]
fn this_machines_time() -> SystemTime {
    SystemTime::now()
}

impl GoogleService {
    /// The URL of an object, with permission for a limited time by the store's clock.
    pub(super) async fn signed(
        &self,
        method: Method,
        key: &str,
        generation: Option<HeaderValue>,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        let what = format!("gcs sign {key}");
        if matches!(self.rights, LoginRights::Anonymous | LoginRights::Unsigned) {
            return Err(self
                .bucket
                .signing
                .missing(&what, "it is no service account"));
        }
        let ends = valid.since + valid.lifetime;
        let time = ends.duration_since(this_machines_time());
        // At least a second: the signature has whole ones.
        let time = time.ok().filter(|time| time.as_secs() > 0);
        let time = time.ok_or_else(|| Failure::invalid(&what, "this machine's clock is ahead"))?;
        let path = Path::parse(key);
        let path = path.map_err(|error| Failure::invalid(&what, error.to_string()))?;
        let mut options = SignedUrlOptions::new();
        if let Some(generation) = generation {
            options = options.with_signed_header(IF_GENERATION, generation);
        }
        let signed = self.account.signed_url_opts(method, &path, time, &options);
        let signed = tokio::time::timeout(TIMEOUT, signed)
            .await
            .map_err(|_elapsed| {
                let message =
                    "no signature from the IAM Service Account Credentials API within 5 s";
                Failure::lost(&what, io::ErrorKind::TimedOut, message)
            })?;
        signed.map(String::from).map_err(|error| {
            let details = error.to_string();
            // The library's error has no status.
            if details.contains("non-2xx status code: 40") {
                return self.bucket.signing.missing(&what, &details);
            }
            Failure::lost(&what, io::ErrorKind::NotConnected, details)
        })
    }
}
