//! Amazon's list of its IP ranges, which a task keeps current.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use ipnet::IpNet;
use roadstead_config::IpRangeSettings;
use roadstead_http_client::{Client, ClientOptions, ServerUrl, TlsTrust};
use roadstead_util::{Backoff, Worker, error_chain, spawn_worker};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The start waits this long for the first list. Without it every client is still served, by the CDN.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(3);
/// Enough for the list over a slow link.
const FETCH_TIMEOUT: Duration = Duration::from_mins(1);
/// The list has about 2 MiB.
const LARGEST: usize = 16 << 20;
/// After a failure. The usual interval would leave a node without a list for half a day.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(10));

/// The ranges of the configured regions: sorted, and without overlaps.
#[derive(Debug)]
pub(crate) struct IpRanges(watch::Receiver<Vec<IpNet>>);

#[derive(Deserialize)]
struct RangeList {
    prefixes: Option<Vec<ListedRange>>,
    ipv6_prefixes: Option<Vec<ListedRange>>,
}

#[derive(Deserialize)]
struct ListedRange {
    ip_prefix: Option<String>,
    ipv6_prefix: Option<String>,
    #[serde(default)]
    region: String,
}

impl IpRanges {
    /// Starts the task, which ends after the result is dropped.
    pub(crate) async fn start(settings: &IpRangeSettings) -> Self {
        let (sender, mut receiver) = watch::channel(Vec::new());
        spawn_worker("AWS IP ranges", keep_current(settings.clone(), sender));
        let _still_fetching = timeout(FIRST_LIST_WAIT, receiver.changed()).await;
        Self(receiver)
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        contains(&self.0.borrow(), address.to_canonical())
    }
}

fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    let begun = ranges.partition_point(|range| range.network() <= address);
    let last = ranges[..begun].last();
    last.is_some_and(|range| range.contains(&address))
}

async fn keep_current(settings: IpRangeSettings, current: watch::Sender<Vec<IpNet>>) {
    let client = Client::new(&ClientOptions {
        response_limit: u64::MAX,
        ..ClientOptions::new(TlsTrust::system())
    });
    let (url, mut retry) = (&settings.url, RETRY);
    let worker = Worker::new(
        "AWS IP ranges",
        "could not load the AWS IP ranges; the last list stays in use",
    );
    while !current.is_closed() {
        let fetched = timeout(FETCH_TIMEOUT, Box::pin(fetch(&client, url.as_str()))).await;
        let fetched = fetched.unwrap_or_else(|_| Err(format!("no list within {FETCH_TIMEOUT:?}")));
        let pause = match fetched.and_then(|list| ranges_of(&list, &settings.regions)) {
            Ok((ranges, unknown)) => {
                for region in unknown {
                    tracing::warn!(%url, region, "the list of AWS IP ranges lacks a region of awsregion; check its spelling");
                }
                tracing::info!(%url, ranges = ranges.len(), "loaded the AWS IP ranges whose clients skip CloudFront");
                current.send_replace(ranges);
                worker.succeeded();
                retry.reset();
                settings.interval
            }
            Err(error) => {
                tracing::warn!(%url, error, "could not load the AWS IP ranges; retrying. The last list stays in use; without one, all clients are sent to CloudFront");
                worker.failed(&error);
                // Ends the wait of the start.
                current.send_modify(|_unchanged| {});
                retry.next_delay().min(settings.interval)
            }
        };
        sleep(pause).await;
    }
}

async fn fetch(client: &Client, url: &str) -> Result<Bytes, String> {
    let request = ServerUrl::parse(url)?.request(Method::GET, HeaderMap::new(), Bytes::new());
    let response = client.send_following_redirects(request).await;
    let response = response.map_err(|error| error.to_string())?;
    if response.status() != StatusCode::OK {
        return Err(format!("the server answered {}", response.status()));
    }
    let body = Limited::new(response.into_body(), LARGEST).collect().await;
    Ok(body.map_err(|error| error_chain(&*error))?.to_bytes())
}

/// The ranges of these regions, or of all if none is named; and the regions that the list lacks. Invalid ranges are
/// skipped.
fn ranges_of<'a>(list: &[u8], regions: &'a [String]) -> Result<(Vec<IpNet>, Vec<&'a str>), String> {
    let list = list.strip_prefix(b"\xef\xbb\xbf").unwrap_or(list);
    let list = serde_json::from_slice::<RangeList>(list).ok();
    let list = list.filter(|list| list.prefixes.is_some() || list.ipv6_prefixes.is_some());
    let list = list.ok_or("the response is not JSON with prefixes or ipv6_prefixes")?;
    let mut unknown: Vec<&str> = regions.iter().map(String::as_str).collect();
    let mut ranges: Vec<IpNet> = Vec::new();
    for listed in list.prefixes.iter().chain(&list.ipv6_prefixes).flatten() {
        let is_listed = |region: &str| region.eq_ignore_ascii_case(&listed.region);
        if regions.is_empty() || regions.iter().any(|region| is_listed(region)) {
            unknown.retain(|region| !is_listed(region));
            let texts = listed.ip_prefix.iter().chain(&listed.ipv6_prefix);
            ranges.extend(texts.filter_map(|text| text.parse::<IpNet>().ok()));
        }
    }
    let mut ranges = IpNet::aggregate(&ranges);
    ranges.sort_unstable_by_key(IpNet::network);
    Ok((ranges, unknown))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &[u8] = br#"{"syncToken": "1", "prefixes": [
        {"ip_prefix": "192.0.2.0/24", "region": "us-east-1", "service": "AMAZON"},
        {"ip_prefix": "192.0.2.16/28", "region": "us-east-1", "service": "S3"},
        {"ip_prefix": "no range", "region": "us-east-1"},
        {"ip_prefix": "198.51.100.0/25", "region": "eu-west-1"}],
        "ipv6_prefixes": [{"ipv6_prefix": "2001:db8::/48", "region": "US-EAST-1"}]}"#;

    #[test]
    fn an_address_is_found_in_overlapping_ranges_of_the_named_regions() {
        let regions = ["us-east-1".to_owned(), "us-eats-2".to_owned()];
        let (named, unknown) = ranges_of(LIST, &regions).unwrap();
        assert_eq!(unknown, ["us-eats-2"]);
        let (all, _) = ranges_of(LIST, &[]).unwrap();
        for (address, in_named, in_all) in [
            ("192.0.1.255", false, false),
            ("192.0.2.0", true, true),
            ("192.0.2.255", true, true),
            ("198.51.100.127", false, true),
            ("198.51.100.128", false, false),
            ("::1", false, false),
            ("2001:db8::1", true, true),
            ("2001:db8:1::1", false, false),
        ] {
            let address = address.parse().unwrap();
            let found = (contains(&named, address), contains(&all, address));
            assert_eq!(found, (in_named, in_all), "{address}");
        }
    }

    #[test]
    fn another_document_is_not_an_empty_list() {
        for document in ["", "{}", "<html>", r#"{"message": "denied"}"#] {
            assert!(ranges_of(document.as_bytes(), &[]).is_err(), "{document}");
        }
    }
}
