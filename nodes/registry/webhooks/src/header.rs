//! The headers of every request to an endpoint.

use std::path::PathBuf;

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, TRAILER, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue};
use roadstead_config::Secret;
use roadstead_http_client::read_secret;

/// Set by the connection. The CNCF registry ignores them in its configuration, too.
const FRAMING: [HeaderName; 4] = [HOST, CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER];

/// The configured headers. Values are marked as sensitive: they print as `Sensitive`, and no redirect takes them to another
/// host. An error comes with the header's name.
pub(crate) fn compile(
    configured: &[(String, Vec<Secret>)],
) -> Result<HeaderMap, (&str, &'static str)> {
    let mut headers = HeaderMap::new();
    for (name, values) in configured {
        let parsed: HeaderName = name
            .parse()
            .map_err(|_detail| (name.as_str(), "not the name of a header"))?;
        if FRAMING.contains(&parsed) {
            tracing::warn!(header = %parsed, "notifications: ignoring a header that the connection sets");
            continue;
        }
        for value in values {
            let mut value = HeaderValue::try_from(value.expose())
                .map_err(|_detail| (name.as_str(), "has characters that a header cannot have"))?;
            // The type goes wherever the body goes.
            value.set_sensitive(parsed != CONTENT_TYPE);
            headers.append(parsed.clone(), value);
        }
    }
    Ok(headers)
}

/// The headers whose values are in files, as those are now.
pub(crate) async fn read_files(files: &[(String, PathBuf)]) -> Result<HeaderMap, String> {
    let mut read = Vec::new();
    for (name, path) in files {
        read.push((name.clone(), vec![read_secret(path).await?.into()]));
    }
    compile(&read).map_err(|(name, reason)| format!("the file of the header {name} {reason}"))
}

#[cfg(test)]
mod tests;
