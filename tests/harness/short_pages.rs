//! A gate before a store of S3 that truncates the listings of tags.

use std::net::SocketAddr;

use roadstead_mock_http::MockServer;

use crate::gate;

/// A collection finds the tags in one listing of all repositories.
fn has_tags(prefix: &str) -> bool {
    prefix.ends_with("/tags/") || prefix.ends_with("/repositories/")
}

/// A page has at most `most` entries. A truncated one has the XML `next` in place of its token or marker.
pub fn before(store: SocketAddr, most: usize, next: &'static str) -> MockServer {
    gate::listen(move |request| {
        let mut reply = request.send_to(store)?;
        if request.parameter("prefix").is_some_and(has_tags) {
            let page = String::from_utf8_lossy(&reply.body).into_owned();
            let element = request
                .parameter("delimiter")
                .map_or("Contents", |_| "CommonPrefixes");
            let (open, close) = (format!("<{element}>"), format!("</{element}>"));
            let entries = page.split(&open).filter_map(|it| it.split_once(&close));
            let entries: Vec<_> = entries
                .map(|(it, _)| format!("{open}{it}{close}"))
                .collect();
            if entries.len() > most {
                let kept = entries[..most].concat();
                reply.body = format!("<ListBucketResult><IsTruncated>true</IsTruncated>{next}{kept}</ListBucketResult>").into_bytes();
            }
        }
        Ok(reply)
    })
}

/// A page breaks off after its first entry, in a response that is whole for HTTP.
pub fn cut_before(store: SocketAddr) -> MockServer {
    gate::listen(move |request| {
        const END: &str = "</Contents>";
        let mut reply = request.send_to(store)?;
        if request.parameter("prefix").is_some_and(has_tags)
            && let Some(at) = String::from_utf8_lossy(&reply.body).find(END)
        {
            reply.body.truncate(at + END.len());
        }
        Ok(reply)
    })
}
