//! Validates the host of a URL.

use std::net::Ipv6Addr;

use roadstead_util::split_at_last;

/// Whether the text is a valid host of a URL, with or without a port.
pub(super) fn is_host(host: &str) -> bool {
    let with_port = split_at_last(host, b':').filter(|(_, port)| is_port(port));
    let host = with_port.map_or(host, |(host, _)| host);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_name(host),
    }
}

fn is_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    !name.is_empty() && name.bytes().all(allowed)
}

fn is_port(port: &str) -> bool {
    port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok()
}
