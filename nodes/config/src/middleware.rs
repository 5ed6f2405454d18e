//! `middleware`: programs between clients and content.
//!
//! Middleware of `storage` changes the URLs to which clients are redirected for blobs. Each entry wraps those before
//! it, as in the CNCF registry; the list is reduced here to what has an effect.
//!
//! Middleware of `registry` and `repository` is compiled into the CNCF registry by its operators and may restrict
//! access: serving without it could be unsafe.

mod options;

use std::path::PathBuf;
use std::time::Duration;

use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::{DriverKind, HttpUrl, StorageSettings};

const BUILT_IN: &str =
    "is not supported, and serving without it could be unsafe; remove it, or write disabled: true";

/// `middleware.storage`: the URLs to which clients are redirected for blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedirectSettings {
    /// The source of the URLs.
    pub target: RedirectTarget,
    /// `rewrite`: changes to these URLs, in order.
    pub rewrites: Vec<UrlRewrite>,
}

/// The server that sends blobs to redirected clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RedirectTarget {
    /// The store, if it has URLs.
    #[default]
    Store,
    /// `cloudfront`: a distribution in front of an S3 bucket.
    CloudFront(Box<CloudFrontSettings>),
    /// `redirect`: a server that has the storage's files below this URL, which does not end with a slash.
    BaseUrl(String),
}

/// Settings under `middleware.storage[].options`, for `cloudfront`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudFrontSettings {
    /// `baseurl` (URL): `cloudfront`: the distribution, with `https://` by default. `redirect`: the server with the
    /// storage's files. Required. With a scheme and a final slash.
    pub base_url: String,
    /// `storage.s3.rootdirectory`, without slashes at its ends.
    pub root: String,
    /// `privatekey` (path): `cloudfront`: the RSA key that signs URLs. Required.
    pub private_key: PathBuf,
    /// `keypairid` (text): `cloudfront`: the id of its public key. Required.
    pub key_pair_id: String,
    /// `duration` (duration): `cloudfront`: least time for which a URL is valid. Default: `20m`.
    pub duration: Duration,
    /// `ipfilteredby` (`none`, `aws`, `awsregion`): `cloudfront`: which clients download from the bucket instead: none,
    /// all in AWS, or those in certain AWS regions. Default: `none`.
    pub direct: Option<IpRangeSettings>,
}

/// The addresses of clients inside Amazon's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpRangeSettings {
    /// `iprangesurl` (URL): the list of AWS addresses for `ipfilteredby`. Default:
    /// `https://ip-ranges.amazonaws.com/ip-ranges.json`.
    pub url: HttpUrl,
    /// `{updatefrequency,updatefrenquency}` (duration): time between downloads of the list; the old spelling takes
    /// precedence. Default: `12h`.
    pub interval: Duration,
    /// `awsregion` (regions, separated by commas): AWS regions whose clients download from the bucket. Required with
    /// `awsregion`. In lower case.
    pub regions: Vec<String>,
}

/// Settings under `middleware.storage[].options`, for `rewrite`. Absent ones change nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UrlRewrite {
    /// `scheme` (`http`, `https`): `rewrite`: the new scheme. Default: unchanged.
    pub scheme: Option<&'static str>,
    /// `host` (`host` or `host:port`): `rewrite`: the new host. Default: unchanged.
    pub host: Option<String>,
    /// `trimpathprefix` (path): `rewrite`: removed from the beginning of the path. Default: none.
    pub trim_path_prefix: Option<String>,
}

/// One entry of `middleware.storage`.
enum Middleware {
    CloudFront(Box<CloudFrontSettings>),
    Redirect(String),
    Rewrite(UrlRewrite),
}

impl RedirectSettings {
    /// Also refuses all other middleware.
    pub(crate) fn read(reader: &mut SettingReader<'_>, storage: &StorageSettings) -> Self {
        for list in ["middleware.registry", "middleware.repository"] {
            reader.each::<()>(list, |entry| {
                if entry.flag("disabled") {
                    return None;
                }
                entry.required("name", "write the name of the middleware", |_| {
                    Err(InvalidValue::new(BUILT_IN))
                })
            });
        }
        let mut settings = Self::default();
        reader.each("middleware.storage", |entry| {
            let middleware = Middleware::read(entry)?;
            if let Some(warning) = settings.wrap(middleware, storage) {
                entry.warning("", warning);
            }
            Some(())
        });
        settings
    }

    /// Adds the next entry. Returns a warning if this or an earlier one has no effect.
    fn wrap(&mut self, middleware: Middleware, storage: &StorageSettings) -> Option<&'static str> {
        let is_first = *self == Self::default();
        let has_urls = self.target != RedirectTarget::Store
            || matches!(
                storage.driver,
                DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_)
            );
        match (middleware, &storage.driver) {
            _ if storage.redirect_disabled => Some(
                "has no effect, since storage.redirect.disable is true: the registry sends all blobs itself",
            ),
            (Middleware::CloudFront(mut cloudfront), DriverKind::S3(s3)) if is_first => {
                cloudfront.root.clone_from(&s3.root);
                self.target = RedirectTarget::CloudFront(cloudfront);
                None
            }
            (Middleware::CloudFront(_), DriverKind::S3(_)) => Some(
                "cloudfront has no effect after other middleware; move it to the top of the list",
            ),
            (Middleware::CloudFront(_), _) => Some(
                "cloudfront has no effect, since it needs storage.s3; with other storage, use redirect",
            ),
            (Middleware::Redirect(url), _) => {
                self.target = RedirectTarget::BaseUrl(url);
                self.rewrites.clear();
                (!is_first).then_some(
                    "redirect replaces all URLs, so the middleware before it has no effect; remove one of them",
                )
            }
            (Middleware::Rewrite(rewrite), _) if has_urls => {
                self.rewrites.push(rewrite);
                None
            }
            (Middleware::Rewrite(_), _) => Some(
                "rewrite has no effect, since this storage has no URLs; to send clients to another server, use redirect",
            ),
        }
    }
}

impl Middleware {
    /// `None` for a disabled entry, which is checked, but may be incomplete.
    fn read(entry: &mut SettingReader<'_>) -> Option<Self> {
        let enabled = !entry.flag("disabled");
        let name = entry.required("name", "write cloudfront, redirect or rewrite", |text| {
            scalar::word(text, &["cloudfront", "redirect", "rewrite"])
        });
        let middleware = match name? {
            "cloudfront" => Self::CloudFront(Box::new(options::cloudfront(entry, enabled)?)),
            "redirect" => Self::Redirect(options::redirect(entry, enabled)?),
            _ => Self::Rewrite(options::rewrite(entry)),
        };
        enabled.then_some(middleware)
    }
}

#[cfg(test)]
mod tests;
