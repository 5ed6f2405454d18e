//! Signed URLs of Amazon's CDN, with a canned policy: one resource, until one time.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_config::CloudFrontSettings;
use roadstead_pem::Contents;
use roadstead_storage_driver::StorePath;
use roadstead_util::{Clock, since_epoch};

use crate::ip_ranges::IpRanges;
use crate::rsa::{KeyError, RsaKey};
use crate::url::{encode_path, encode_url};

const NOT_IN_PARAMETERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A distribution whose origin is the bucket.
#[derive(Debug)]
pub(crate) struct CloudFront {
    /// The URL of the storage's root, with a final slash.
    root: String,
    key: RsaKey,
    key_pair_id: String,
    lifetime: Duration,
    /// Clients that read from the bucket.
    direct: Option<IpRanges>,
    clock: Clock,
}

impl CloudFront {
    pub(crate) async fn start(
        settings: &CloudFrontSettings,
        clock: Clock,
    ) -> Result<Self, KeyError> {
        let key = RsaKey::of(&Contents::read(&settings.private_key)?)?;
        let mut root = encode_url(&settings.base_url);
        if !settings.root.is_empty() {
            root = format!("{root}{}/", encode_path(&settings.root));
        }
        let direct = match &settings.direct {
            Some(ranges) => Some(IpRanges::start(ranges).await),
            None => None,
        };
        Ok(Self {
            root,
            key,
            key_pair_id: utf8_percent_encode(&settings.key_pair_id, NOT_IN_PARAMETERS).to_string(),
            lifetime: settings.duration,
            direct,
            clock,
        })
    }

    /// Whether the client is sent to the CDN. If its network is unknown it is, since the bucket may refuse it.
    pub(crate) fn serves(&self, client: Option<IpAddr>) -> bool {
        let known = self.direct.as_ref().zip(client);
        !known.is_some_and(|(ranges, client)| ranges.contains(client))
    }

    /// The URL for `GET` and `HEAD`, which outlasts the `download`. `None` if signing fails.
    pub(crate) fn url(&self, path: &StorePath, download: Duration) -> Option<String> {
        let resource = format!("{}{}", self.root, path.relative());
        let now = since_epoch((self.clock)());
        let expires = now.saturating_add(self.lifetime.max(download)).as_secs();
        // The distribution builds the same text from the URL, so no space may differ.
        let policy = format!(
            r#"{{"Statement":[{{"Resource":"{resource}","Condition":{{"DateLessThan":{{"AWS:EpochTime":{expires}}}}}}}]}}"#
        );
        let Some(signature) = self.key.sign_sha1(policy.as_bytes()) else {
            tracing::error!("could not sign a CloudFront URL; the registry sends the blob itself");
            return None;
        };
        let signature = STANDARD.encode(signature);
        let signature = signature
            .replace('+', "-")
            .replace('=', "_")
            .replace('/', "~");
        let id = &self.key_pair_id;
        Some(format!(
            "{resource}?Expires={expires}&Signature={signature}&Key-Pair-Id={id}"
        ))
    }
}
