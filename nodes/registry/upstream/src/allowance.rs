//! Docker Hub's limit on pulls.

use http::HeaderMap;

/// The number in `ratelimit-remaining: 76;w=21600`. Responses for blobs have none.
pub(crate) fn remaining_pulls(headers: &HeaderMap) -> Option<u64> {
    let text = headers.get("ratelimit-remaining")?.to_str().ok()?;
    text.split(';').next()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_of_docker_hub_is_understood() {
        for (text, pulls) in [
            ("100;w=21600", Some(100)),
            ("76", Some(76)),
            ("many", None),
            ("", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("ratelimit-remaining", text.parse().unwrap());
            assert_eq!(remaining_pulls(&headers), pulls);
        }
    }
}
