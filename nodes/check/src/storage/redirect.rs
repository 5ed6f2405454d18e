//! Follows the redirect that a client gets for a blob. Findings name the URL's server only: the rest gives access.

use std::time::Duration;

use http::header::RANGE;
use http::{HeaderMap, HeaderValue, Method};
use roadstead_config::{Config, RedirectSettings};
use roadstead_http_client::ServerUrl;
use roadstead_objects::ObjectDriver;
use roadstead_redirects::{Download, Redirects};
use roadstead_storage_driver::{StorePath, UrlMethod};
use roadstead_util::system_clock;

use crate::finding::{Checked, failed, skipped, warning};
use crate::servers::origin;
use crate::within;

const DISABLE: &str = "or set storage.redirect.disable: true";

/// `key` is that of an existing object.
pub(super) async fn check(
    config: &Config,
    driver: &ObjectDriver,
    key: Option<&str>,
    limit: Duration,
) -> Checked {
    let redirects = within(limit, Redirects::start(&config.redirects, system_clock())).await;
    let remedy = "check privatekey and iprangesurl of the middleware cloudfront";
    let redirects = redirects.or_else(|error| failed(error, remedy))?;
    if config.storage.redirect_disabled {
        return skipped("redirects are disabled");
    }
    let root = driver.service().bucket().keys.directory(&StorePath::root());
    let path = key.and_then(|key| key.strip_prefix(&root));
    let Some(Ok(path)) = path.map(|path| format!("/{path}").parse::<StorePath>()) else {
        return skipped("there is no object to read");
    };
    let download = Download {
        method: UrlMethod::Get,
        client: None,
        reuses_url: false,
    };
    let url = match within(limit, redirects.url(driver, &path, 0, download)).await {
        Ok(Some(url)) => url,
        Ok(None) => {
            return warning(
                "this login cannot sign URLs that the store takes: the registry sends all blobs itself; at Azure and Google it collects garbage only while it is stopped",
                format!(
                    "grant it Service Account Token Creator (Google), Storage Blob Delegator (Azure), or presigned requests and credentials for an hour (S3), {DISABLE}"
                ),
            );
        }
        Err(error) => return failed(error, format!("let these credentials sign, {DISABLE}")),
    };
    let url = ServerUrl::parse(&url).map_err(|reason| format!("the URL of redirects: {reason}"));
    let url = url.or_else(|detail| failed(detail, "correct middleware.storage"))?;
    let server = origin(&url);
    let first_byte = HeaderMap::from_iter([(RANGE, HeaderValue::from_static("bytes=0-0"))]);
    let client = driver.service().connection().client();
    let response = within(limit, client.send(url.request(Method::GET, first_byte, ""))).await;
    match response.map(|it| it.status()) {
        // An empty blob has no first byte.
        Ok(status) if status.is_success() || status.as_u16() == 416 => {
            let is_local = url
                .uri()
                .host()
                .is_some_and(roadstead_util::is_loopback_host);
            let limit = if is_local {
                " if they run on this machine; the registry sends them to all others"
            } else {
                ""
            };
            Ok(format!("clients read blobs at {server}{limit}"))
        }
        Ok(status) if config.redirects == RedirectSettings::default() => failed(
            format!("{server} answers {status}; clients are redirected there for blobs"),
            format!("allow signed reads, also through each proxy before the store, {DISABLE}"),
        ),
        Ok(status) => warning(
            format!("{server} answers {status}; clients are redirected there for blobs"),
            "check middleware.storage with a pull; a CDN that serves only docker/ refuses this check",
        ),
        Err(error) => warning(
            format!("this machine cannot read at {server}: {error}"),
            format!(
                "clients are redirected there for blobs: make sure that they reach it, {DISABLE}"
            ),
        ),
    }
}
