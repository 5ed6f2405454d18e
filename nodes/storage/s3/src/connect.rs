//! Creates the clients of the store from its settings.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::credential_fn::provide_credentials_fn;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{self, ProvideCredentials, SharedCredentialsProvider};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::{ReconnectMode, RetryConfig};
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::config::{
    Builder, IdentityCache, RequestChecksumCalculation, ResponseChecksumValidation,
    StalledStreamProtectionConfig,
};
use aws_types::service_config::ServiceConfigKey;
use http::HeaderValue;
use roadstead_config::{S3Settings, S3Variants};
use roadstead_http_client::{NoSystemCertificates, TlsTrust};
use roadstead_objects::{ObjectDriver, StoreConnection};
use roadstead_pem::FileError;

use crate::credentials::{RenewedCredentials, configured};
use crate::http::Http;
use crate::service::S3Service;

/// The timeout for an attempt of a small request, which the store answers from an index.
const QUICK: Duration = Duration::from_secs(10);
/// The largest size in bytes of a small request: it is sent in time even at [`BULK_RATE`].
pub(crate) const SMALL: u64 = 1 << 20;
/// The timeout for requests that make the store move data: a copy, or the completion of a multipart upload.
const COPYING: Duration = Duration::from_mins(10);
/// The timeout for sending a part: this time, plus the time that the part takes at [`BULK_RATE`] (bytes per second).
const BULK: Duration = Duration::from_mins(1);
const BULK_RATE: u64 = 256 << 10;
/// Shorter than the idle timeout of Amazon S3.
const IDLE: Duration = Duration::from_secs(15);

/// Errors that prevent the start of the driver.
#[derive(Debug, thiserror::Error)]
pub enum S3ConnectError {
    /// The store's certificate cannot be verified.
    #[error("storage.s3: {0}; or write skipverify: true")]
    Trust(#[from] NoSystemCertificates),
    /// The file of certificate authorities cannot be used.
    #[error("storage.s3: AWS_CA_BUNDLE: {0}")]
    Authorities(#[from] FileError),
    /// The configured `User-Agent` is not valid in an HTTP header.
    #[error("storage.s3.useragent: is not a header's value")]
    UserAgent,
}

/// The driver for a bucket of S3, or of a compatible store. Sends no request to the bucket; without configured keys, it
/// searches for credentials. `ca_bundle` is a PEM file of the authorities that may have signed the store's certificate; by
/// default, the machine's are trusted.
pub async fn connect(
    settings: &S3Settings,
    ca_bundle: Option<&Path>,
) -> Result<ObjectDriver, S3ConnectError> {
    let clients = Clients::new(settings, ca_bundle).await?;
    Ok(ObjectDriver::new(Arc::new(S3Service::new(
        clients, settings,
    ))))
}

/// Clients of the same store, with different timeouts.
#[derive(Clone, Debug)]
pub(crate) struct Clients {
    pub(crate) quick: Client,
    pub(crate) bulk: Client,
    pub(crate) copying: Client,
    /// Signs URLs for clients; sends nothing.
    pub(crate) signer: Client,
    pub(crate) credentials: Arc<RenewedCredentials>,
    pub(crate) connection: StoreConnection,
}

impl Clients {
    /// The client for a request that sends this many bytes.
    pub(crate) fn for_sending(&self, bytes: usize) -> &Client {
        if bytes as u64 <= SMALL {
            &self.quick
        } else {
            &self.bulk
        }
    }

    /// The client for a request that makes the store move this many bytes.
    pub(crate) fn for_copying(&self, bytes: u64) -> &Client {
        if bytes <= SMALL {
            &self.quick
        } else {
            &self.copying
        }
    }

    async fn new(settings: &S3Settings, ca_bundle: Option<&Path>) -> Result<Self, S3ConnectError> {
        let secure = !settings
            .endpoint
            .as_deref()
            .is_some_and(|url| url.starts_with("http://"));
        let agent = settings.user_agent.as_deref().map(HeaderValue::from_str);
        let agent = agent.transpose();
        let agent = agent.map_err(|_invalid| S3ConnectError::UserAgent)?;
        let connection = StoreConnection::new(trust(secure, settings, ca_bundle)?, agent, IDLE);
        let (config, source) = config(settings, &connection).await;
        let has_refused = Arc::clone(&connection.has_refused);
        let credentials = Arc::new(RenewedCredentials::new(source, has_refused));
        let provider: Arc<dyn ProvideCredentials> = Arc::<RenewedCredentials>::clone(&credentials);
        let config = config.credentials_provider(provider);
        let client = |attempt| {
            let timeouts = TimeoutConfig::builder().operation_attempt_timeout(attempt);
            Client::from_conf(config.clone().timeout_config(timeouts.build()).build())
        };
        let mut signer = config.clone();
        if let Some(endpoint) = &settings.redirect_endpoint {
            signer = at_endpoint(signer, endpoint);
        }
        Ok(Self {
            quick: client(QUICK),
            bulk: client(BULK + Duration::from_secs(settings.parts.chunk / BULK_RATE)),
            copying: client(COPYING),
            signer: Client::from_conf(signer.build()),
            credentials,
            connection,
        })
    }
}

/// Returns the source of credentials, too.
async fn config(
    settings: &S3Settings,
    connection: &StoreConnection,
) -> (Builder, SharedCredentialsProvider) {
    let region = settings.region.clone();
    let region = Region::new(region.unwrap_or_else(|| "us-east-1".to_owned()));
    let mut endpoint = settings.endpoint.clone();
    let (config, source) = if let Some(keys) = &settings.credentials {
        let keys = keys.clone();
        let given = provide_credentials_fn(move || configured(keys.clone()));
        let config = Builder::new().behavior_version(BehaviorVersion::latest());
        (config.region(region), SharedCredentialsProvider::new(given))
    } else {
        let http = Http::new(connection.for_credentials());
        let load = move || {
            let defaults = aws_config::defaults(BehaviorVersion::latest()).region(region.clone());
            Box::pin(defaults.http_client(http.clone()).load())
        };
        let found = load().await;
        endpoint = endpoint.or_else(|| inherited_endpoint(&found, settings));
        // A provider of the SDK reads its files only once, so each renewal gets a new one.
        let source = provide_credentials_fn(move || credentials_of(load()));
        (
            Builder::from(&found),
            SharedCredentialsProvider::new(source),
        )
    };
    // The connection pool itself closes broken connections.
    let retries = RetryConfig::disabled().with_reconnect_mode(ReconnectMode::ReuseAllConnections);
    let config = config
        .http_client(Http::new(connection.clone()))
        .retry_config(retries)
        .identity_cache(IdentityCache::no_cache())
        .interceptor(crate::listing::WholeListings)
        .force_path_style(settings.force_path_style)
        .use_dual_stack(settings.variants.dual_stack)
        .accelerate(settings.variants.accelerate)
        .use_fips(settings.variants.fips)
        // Stores other than Amazon S3 refuse checksums that they do not support.
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
        // The driver detects stalled downloads, and resumes them.
        .stalled_stream_protection(
            StalledStreamProtectionConfig::enabled()
                .download_enabled(false)
                .build(),
        );
    (
        endpoint.as_deref().into_iter().fold(config, at_endpoint),
        source,
    )
}

async fn credentials_of(loading: impl Future<Output = SdkConfig>) -> provider::Result {
    let source = loading.await.credentials_provider();
    let source = source.ok_or_else(CredentialsError::not_loaded_no_source)?;
    source.provide_credentials().await
}

/// The SDK refuses an endpoint beside a variant of Amazon's own.
fn at_endpoint(config: Builder, endpoint: &str) -> Builder {
    let config = config.endpoint_url(endpoint).use_dual_stack(false);
    config.accelerate(false).use_fips(false)
}

/// The endpoint in `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL` or the profile.
fn inherited_endpoint(found: &SdkConfig, settings: &S3Settings) -> Option<String> {
    let key = ServiceConfigKey::builder().service_id("S3");
    let key = key.env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let endpoint = found.service_config()?.load_config(key.ok()?)?;
    if settings.variants != S3Variants::default() {
        tracing::warn!(
            "storage.s3: usedualstack, accelerate and usefipsendpoint have no effect beside the endpoint in AWS_ENDPOINT_URL or the AWS profile"
        );
    }
    Some(endpoint)
}

fn trust(
    secure: bool,
    settings: &S3Settings,
    ca_bundle: Option<&Path>,
) -> Result<TlsTrust, S3ConnectError> {
    if settings.skip_verify {
        return Ok(TlsTrust::unverified());
    }
    if let Some(file) = ca_bundle {
        return Ok(TlsTrust::bundle(file)?);
    }
    let trust = TlsTrust::system();
    if secure {
        trust.load()?;
    }
    Ok(trust)
}
