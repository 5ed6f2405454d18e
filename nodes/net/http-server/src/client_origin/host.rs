//! Validates the host of a URL.

use std::net::Ipv6Addr;

/// Whether the text is a valid host of a URL, with or without a port.
pub(super) fn is_host(host: &str) -> bool {
    let (is_name, port) = match host.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((address, "")) => (address.parse::<Ipv6Addr>().is_ok(), None),
            Some((address, port)) => match port.strip_prefix(':') {
                Some(port) => (address.parse::<Ipv6Addr>().is_ok(), Some(port)),
                None => return false,
            },
            None => return false,
        },
        None => match host.split_once(':') {
            Some((name, port)) => (is_name(name), Some(port)),
            None => (is_name(host), None),
        },
    };
    is_name && port.is_none_or(is_port)
}

fn is_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    !name.is_empty() && name.bytes().all(allowed)
}

fn is_port(port: &str) -> bool {
    port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok()
}
