//! The options of each storage middleware. They depend on its name, so the table of keys cannot check them.

use std::time::Duration;

use super::{CloudFrontSettings, IpRangeSettings, UrlRewrite};
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::url;

/// The defaults are those of the CNCF registry.
const URL_LIFETIME: Duration = Duration::from_mins(20);
const RANGES_INTERVAL: Duration = Duration::from_hours(12);
const RANGES_URL: &str = "https://ip-ranges.amazonaws.com/ip-ranges.json";

/// The text of an option that an enabled entry needs.
fn needed(entry: &mut SettingReader<'_>, enabled: bool, key: &str, remedy: &str) -> Option<String> {
    let text = entry.text(key).filter(|text| !text.trim().is_empty());
    if text.is_none() && enabled {
        entry.missing(key, remedy);
    }
    text
}

pub(super) fn cloudfront(
    entry: &mut SettingReader<'_>,
    enabled: bool,
) -> Option<CloudFrontSettings> {
    let [_base_url, private_key, key_pair_id] = [
        ("options.baseurl", "write the distribution's URL"),
        (
            "options.privatekey",
            "write the path of the key that signs URLs",
        ),
        ("options.keypairid", "write the id of that key"),
    ]
    .map(|(key, remedy)| needed(entry, enabled, key, remedy));
    let base_url = entry.read("options.baseurl", distribution_url);
    let duration = entry.read("options.duration", period);
    let direct = ip_ranges(entry, enabled);
    Some(CloudFrontSettings {
        base_url: base_url?,
        root: String::new(),
        private_key: private_key?.into(),
        key_pair_id: key_pair_id?.trim().to_owned(),
        duration: duration.unwrap_or(URL_LIFETIME),
        direct,
    })
}

/// Amazon's console shows the name of a distribution without a scheme.
fn distribution_url(text: &str) -> Result<String, InvalidValue> {
    let text = text.trim();
    let scheme = if text.contains("://") { "" } else { "https://" };
    let slash = if text.ends_with('/') { "" } else { "/" };
    let whole = format!("{scheme}{text}{slash}");
    if url::parse(&whole)?.has_extras() {
        let reason = "has a user, a password, ? or #; write only scheme, host and path";
        return Err(InvalidValue::new(reason).hide());
    }
    Ok(whole)
}

/// The CNCF registry ignores a number without a unit here.
fn period(text: &str) -> Result<Duration, InvalidValue> {
    match scalar::integer(text) {
        Ok(_) => Err(InvalidValue::new("has no unit; write for example 20m")
            .tolerated("the default is used")),
        Err(_) => scalar::positive_duration(text),
    }
}

fn ip_ranges(entry: &mut SettingReader<'_>, enabled: bool) -> Option<IpRangeSettings> {
    let interval = entry.read("options.updatefrequency", period);
    // The only spelling that release 2 reads. In release 3 it takes precedence.
    let misspelt = entry.read("options.updatefrenquency", period);
    let url = entry.read("options.iprangesurl", url::parse);
    let filter = entry.read("options.ipfilteredby", |text| {
        scalar::word(text.trim(), &["none", "aws", "awsregion"])
    });
    let listed = entry.text("options.awsregion").unwrap_or_default();
    let regions = listed.split([',', ' ', '\n']).filter(|it| !it.is_empty());
    let mut regions: Vec<String> = regions.map(str::to_lowercase).collect();
    match (filter == Some("awsregion"), regions.is_empty()) {
        (true, true) if enabled => {
            entry.missing("options.awsregion", "ipfilteredby: awsregion needs it");
        }
        (false, false) => {
            let text = "has no effect without ipfilteredby: awsregion";
            entry.warning("options.awsregion", text);
            regions.clear();
        }
        _ => {}
    }
    filter.filter(|filter| *filter != "none")?;
    Some(IpRangeSettings {
        url: url.or_else(|| url::parse(RANGES_URL).ok())?,
        interval: misspelt.or(interval).unwrap_or(RANGES_INTERVAL),
        regions,
    })
}

pub(super) fn redirect(entry: &mut SettingReader<'_>, enabled: bool) -> Option<String> {
    let remedy = "write where blobs are downloaded from";
    needed(entry, enabled, "options.baseurl", remedy)?;
    let given = entry.read("options.baseurl", |text| url::parse(text.trim()))?;
    if given.has_extras() {
        let text = "its user, password and query are left out of redirects";
        entry.warning("options.baseurl", text);
    }
    let parts = given
        .path()
        .split('/')
        .filter(|part| !matches!(*part, "" | "."));
    Some(parts.fold(given.origin(), |url, part| url + "/" + part))
}

pub(super) fn rewrite(entry: &mut SettingReader<'_>) -> UrlRewrite {
    let trim_path_prefix = entry.text("options.trimpathprefix");
    if let Some(prefix) = &trim_path_prefix
        && !prefix.starts_with('/')
    {
        let text = "has no effect, since every path begins with a slash; write one before it";
        entry.warning("options.trimpathprefix", text);
    }
    UrlRewrite {
        scheme: entry.read("options.scheme", |text| {
            scalar::word(text.trim().trim_end_matches([':', '/']), &["http", "https"])
        }),
        host: entry.read("options.host", host),
        trim_path_prefix,
    }
}

fn host(text: &str) -> Result<String, InvalidValue> {
    let host = text.trim().trim_end_matches('/');
    if host.contains(['/', '@', '?', '#']) || url::parse(&format!("https://{host}")).is_err() {
        let reason = "is not a host; write for example cdn.example or cdn.example:8443, and https under scheme";
        return Err(InvalidValue::new(reason).hide());
    }
    Ok(host.to_owned())
}
