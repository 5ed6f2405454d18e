//! The URLs to which clients are redirected for blobs: the store's own, or a CDN's (`middleware.storage`).
//!
//! A signed URL gives access to a blob, so no log line, error or `Debug` output of this crate contains one.

mod cloudfront;
mod ip_ranges;
mod rsa;
mod url;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use roadstead_config::{RedirectSettings, RedirectTarget, UrlRewrite};
use roadstead_storage_driver::{Driver, StoreError, StorePath, UrlMethod};
use roadstead_util::Clock;

use cloudfront::CloudFront;
pub use rsa::KeyError;

/// Time in which a client may begin to read at a URL of the store, as in the CNCF registry.
const STORE_URL_LIFETIME: Duration = Duration::from_mins(20);

/// A URL outlasts a download at this rate, in bytes a second: clients such as ollama use one URL for all ranges of a layer.
const SLOW_RATE: u64 = 5_000_000;

/// The limit of all stores is seven days.
const LONGEST_LIFETIME: Duration = Duration::from_hours(123);

/// The request that a URL is for.
#[derive(Clone, Copy, Debug)]
pub struct Download {
    pub method: UrlMethod,
    pub client: Option<IpAddr>,
    /// The client sends further requests to the URL until it has the whole file. Others need it only to begin.
    pub reuses_url: bool,
}

/// Makes the URLs of redirects. By default they are the store's own. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Redirects {
    target: Arc<Target>,
    rewrites: Arc<[UrlRewrite]>,
}

#[derive(Debug, Default)]
enum Target {
    #[default]
    Store,
    CloudFront(CloudFront),
    BaseUrl(String),
}

impl Redirects {
    /// Reads the signing key, and begins to keep the list of IP ranges current, if the settings have them.
    pub async fn start(settings: &RedirectSettings, clock: Clock) -> Result<Self, KeyError> {
        let target = match &settings.target {
            RedirectTarget::Store => Target::Store,
            RedirectTarget::CloudFront(cloudfront) => {
                Target::CloudFront(CloudFront::start(cloudfront, clock).await?)
            }
            RedirectTarget::BaseUrl(base) => Target::BaseUrl(url::encode_url(base)),
        };
        Ok(Self {
            target: Arc::new(target),
            rewrites: settings.rewrites.as_slice().into(),
        })
    }

    /// Whether [`url`](Self::url) is worth its allocations: a directory has no URLs of its own.
    pub fn may_have_url(&self, store: &dyn Driver) -> bool {
        !matches!(*self.target, Target::Store) || store.has_urls()
    }

    /// The URL at which this client reads a file of the store, of this size. `None`: the registry has to send it.
    pub async fn url(
        &self,
        store: &dyn Driver,
        path: &StorePath,
        size: u64,
        download: Download,
    ) -> Result<Option<String>, StoreError> {
        let takes = Duration::from_secs(size / SLOW_RATE).min(LONGEST_LIFETIME);
        let url = match &*self.target {
            Target::BaseUrl(base) => Some(format!("{base}/{}", path.relative())),
            Target::CloudFront(cloudfront) if cloudfront.serves(download.client) => {
                cloudfront.url(path, takes)
            }
            Target::CloudFront(_) | Target::Store => {
                let signed = |lifetime| store.redirect(path, download.method, lifetime);
                match signed(STORE_URL_LIFETIME.max(takes)).await? {
                    // Temporary credentials end sooner. The nodes must not get the traffic of all large layers for that.
                    None if takes > STORE_URL_LIFETIME && !download.reuses_url => {
                        signed(STORE_URL_LIFETIME).await?
                    }
                    url => url,
                }
            }
        };
        Ok(url.map(|url| self.rewrites.iter().fold(url, url::rewrite)))
    }
}
