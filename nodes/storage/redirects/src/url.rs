//! Encodes and rewrites URLs as text. Parsing would normalize them, and signatures cover their exact bytes.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use roadstead_config::UrlRewrite;

/// Characters that clients would encode before they send a URL.
const NOT_IN_URLS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

const NOT_IN_PATHS: &AsciiSet = &NOT_IN_URLS.add(b'%').add(b'?').add(b'#');

/// Percent-encodes a URL from the configuration, as clients would before they send it.
pub(crate) fn encode_url(url: &str) -> String {
    utf8_percent_encode(url, NOT_IN_URLS).to_string()
}

/// The key of an object as the path of a URL.
pub(crate) fn encode_path(key: &str) -> String {
    utf8_percent_encode(key, NOT_IN_PATHS).to_string()
}

/// Changes scheme, host and the beginning of the path. The query stays as it is.
pub(crate) fn rewrite(url: String, rewrite: &UrlRewrite) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return url;
    };
    let (location, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let (host, path) = location.split_at(location.find('/').unwrap_or(location.len()));
    let prefix = encode_path(rewrite.trim_path_prefix.as_deref().unwrap_or_default());
    let path = path.strip_prefix(&prefix).unwrap_or(path);
    let slash = if path.starts_with('/') { "" } else { "/" };
    let scheme = rewrite.scheme.unwrap_or(scheme);
    let host = rewrite.host.as_deref().unwrap_or(host);
    format!("{scheme}://{host}{slash}{path}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewrite_changes_only_what_it_names() {
        const URL: &str = "http://s3:9000/my%20bucket/a/data?Key=a%2Fb&next=/my";
        let rewritten = |scheme, host: Option<&str>, prefix: Option<&str>| {
            let settings = UrlRewrite {
                scheme,
                host: host.map(str::to_owned),
                trim_path_prefix: prefix.map(str::to_owned),
            };
            rewrite(URL.to_owned(), &settings)
        };
        assert_eq!(rewritten(None, None, None), URL);
        assert_eq!(rewritten(None, None, Some("/a")), URL);
        for prefix in ["/my bucket", "/my bucket/"] {
            assert_eq!(
                rewritten(Some("https"), Some("cdn"), Some(prefix)),
                "https://cdn/a/data?Key=a%2Fb&next=/my"
            );
        }
    }

    #[test]
    fn keys_are_encoded_and_typed_urls_are_not_encoded_twice() {
        assert_eq!(encode_path("a b/ü%?#\"=_"), "a%20b/%C3%BC%25%3F%23%22=_");
        assert_eq!(encode_url("http://[::1]/a%20ü"), "http://[::1]/a%20%C3%BC");
    }
}
