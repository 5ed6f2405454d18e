//! Follows the redirect that a client gets for a blob. Findings name the URL's server only: the rest gives access.

use std::time::Duration;

use http::header::RANGE;
use http::{HeaderMap, HeaderValue, Method};
use roadstead_config::{Config, RedirectSettings};
use roadstead_http_client::ServerUrl;
use roadstead_objects::ObjectDriver;
use roadstead_redirects::Redirects;
use roadstead_storage_driver::{StorePath, UrlMethod};
use roadstead_util::system_clock;

use crate::finding::Finding;
use crate::servers::origin;
use crate::within;

const NAME: &str = "storage: signed URL";
const DISABLE: &str = "or set storage.redirect.disable: true";

/// `key` is that of an existing object.
pub(super) async fn check(
    config: &Config,
    driver: &ObjectDriver,
    key: Option<&str>,
    limit: Duration,
) -> Finding {
    let redirects = match within(limit, Redirects::start(&config.redirects, system_clock())).await {
        Ok(redirects) => redirects,
        Err(error) => {
            return Finding::failed(
                NAME,
                error,
                "check privatekey and iprangesurl of the middleware cloudfront",
            );
        }
    };
    if config.storage.redirect_disabled {
        return Finding::skipped(NAME, "redirects are disabled");
    }
    let root = driver.service().bucket().keys.directory(&StorePath::root());
    let path = key.and_then(|key| {
        format!("/{}", key.strip_prefix(&root)?)
            .parse::<StorePath>()
            .ok()
    });
    let Some(path) = path else {
        return Finding::skipped(NAME, "there is no object to read");
    };
    let url = match within(limit, redirects.url(driver, &path, UrlMethod::Get, None)).await {
        Ok(Some(url)) => url,
        Ok(None) => {
            return Finding::warning(
                NAME,
                "this login cannot sign URLs that the store takes: the registry sends all blobs itself; at Azure and Google it collects garbage only while it is stopped",
                format!(
                    "grant it Service Account Token Creator (Google), Storage Blob Delegator (Azure), or presigned requests and credentials for an hour (S3), {DISABLE}"
                ),
            );
        }
        Err(error) => {
            return Finding::failed(
                NAME,
                error,
                format!("let these credentials sign, {DISABLE}"),
            );
        }
    };
    match ServerUrl::parse(&url) {
        Ok(url) => follow(config, driver, &url, limit).await,
        Err(reason) => Finding::failed(
            NAME,
            format!("the URL of redirects: {reason}"),
            "correct middleware.storage",
        ),
    }
}

async fn follow(
    config: &Config,
    driver: &ObjectDriver,
    url: &ServerUrl,
    limit: Duration,
) -> Finding {
    let server = origin(url);
    let first_byte = HeaderMap::from_iter([(RANGE, HeaderValue::from_static("bytes=0-0"))]);
    let client = driver.service().connection().client();
    let response = within(limit, client.send(url.request(Method::GET, first_byte, ""))).await;
    match response.map(|it| it.status()) {
        // An empty blob has no first byte.
        Ok(status) if status.is_success() || status.as_u16() == 416 => {
            Finding::passed(NAME, format!("clients read blobs at {server}"))
        }
        Ok(status) if config.redirects == RedirectSettings::default() => Finding::failed(
            NAME,
            format!("{server} answers {status}; clients are redirected there for blobs"),
            format!("allow signed reads, also through each proxy before the store, {DISABLE}"),
        ),
        Ok(status) => Finding::warning(
            NAME,
            format!("{server} answers {status}; clients are redirected there for blobs"),
            "check middleware.storage with a pull; a CDN that serves only docker/ refuses this check",
        ),
        Err(error) => Finding::warning(
            NAME,
            format!("this machine cannot read at {server}: {error}"),
            format!(
                "clients are redirected there for blobs: make sure that they reach it, {DISABLE}"
            ),
        ),
    }
}
