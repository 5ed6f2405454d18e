//! The proxy for a URL.
//!
//! The rules are those of Go's `http.ProxyFromEnvironment`. This module adds what the library's matcher lacks: ports and `*.`
//! wildcards in `NO_PROXY`, and direct connections to this machine.

use std::net::IpAddr;

use http::header::PROXY_AUTHORIZATION;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use ipnet::IpNet;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. Empty ones have no effect. They may contain passwords.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Variables")]
pub struct Variables {
    /// For URLs that begin with `http:`.
    pub http: String,
    /// For URLs that begin with `https:`.
    pub https: String,
    /// Hosts that are reached directly.
    pub no: String,
}

/// The proxies of the environment.
#[derive(Clone, Debug, Default)]
pub struct Proxies(Variables);

/// A proxy with its credentials.
#[derive(Clone, derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{}", shown(intercept))]
pub struct OutgoingProxy {
    pub(crate) intercept: Intercept,
}

impl Proxies {
    /// The proxies in these variables.
    pub fn new(variables: Variables) -> Self {
        let Variables { http, https, no } = variables;
        Self(Variables {
            http: address(&http),
            https: address(&https),
            no,
        })
    }

    /// The name of each variable that is set, with its proxy, without password, or `None` if the value is invalid.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let variables = [("HTTP_PROXY", &self.0.http), ("HTTPS_PROXY", &self.0.https)];
        let set = variables.into_iter().filter(|(_, text)| !text.is_empty());
        set.map(|(name, text)| {
            let probe = Uri::from_static("http://host.example/");
            let matcher = Matcher::builder().http(text.as_str()).build_lossy();
            (name, matcher.intercept(&probe).map(|found| shown(&found)))
        })
    }

    /// The proxy for this URL. `None`: the host is reached directly.
    pub fn proxy_for(&self, url: &Uri) -> Option<OutgoingProxy> {
        let host = url.host()?;
        if is_local(host) {
            return None;
        }
        let is_https = url.scheme() == Some(&Scheme::HTTPS);
        let port = url.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let matcher = Matcher::builder()
            .http(self.0.http.as_str())
            .https(self.0.https.as_str())
            .no(exceptions(&self.0.no, port))
            .build_lossy();
        let intercept = matcher.intercept(url)?;
        Some(OutgoingProxy { intercept })
    }

    /// Adds the proxy's credentials to a request that the proxy itself reads. Requests through a tunnel need none: `CONNECT`
    /// had them.
    pub fn authorize<B>(&self, request: &mut Request<B>) {
        if request.uri().scheme() != Some(&Scheme::HTTP) {
            return;
        }
        let proxy = self.proxy_for(request.uri());
        if let Some(login) = proxy.as_ref().and_then(OutgoingProxy::login) {
            let login = login.clone();
            request.headers_mut().insert(PROXY_AUTHORIZATION, login);
        }
    }
}

impl OutgoingProxy {
    /// The value of `OutgoingProxy-Authorization`.
    pub(crate) fn login(&self) -> Option<&HeaderValue> {
        self.intercept.basic_auth()
    }
}

/// An address that the library's matcher refuses.
const INVALID: &str = "invalid://";

/// Characters that may end a login for the library. A `:` separates user and password, and a `%` may begin an encoded
/// character.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b':').remove(b'%');

/// A proxy's address with an encoded login. In `http://me:p@ss#1@proxy:3128`, the library would take a part of the password for
/// the host, which is logged.
fn address(text: &str) -> String {
    let text = text.trim();
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    let text = quoted('"').or_else(|| quoted('\'')).unwrap_or(text);
    if text.is_empty() {
        return String::new();
    }
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let (login, address) = match rest.rsplit_once('@') {
        Some((login, address)) => (Some(login), address),
        None => (None, rest),
    };
    let host = address.split('/').next().unwrap_or_default();
    let is_valid = host.parse::<Authority>().is_ok_and(|host| {
        let has_port = host.as_str().len() > host.host().len();
        !host.host().is_empty() && has_port == host.port_u16().is_some()
    });
    match login {
        _ if !is_valid => INVALID.to_owned(),
        Some(login) => format!("{scheme}://{}@{host}", utf8_percent_encode(login, RESERVED)),
        None => format!("{scheme}://{host}"),
    }
}

/// Without user and password.
fn shown(proxy: &Intercept) -> String {
    proxy.uri().to_string().trim_end_matches('/').to_owned()
}

/// Whether the host is this machine, or link-local as the addresses where clouds provide credentials: a proxy would reach its
/// own.
fn is_local(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    match bare.parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unicast_link_local(),
        Err(_name) => bare.eq_ignore_ascii_case("localhost"),
    }
}

/// The entries of `NO_PROXY` for this port, in the syntax of the library's matcher.
fn exceptions(no: &str, port: u16) -> String {
    let of_port = |entry: &str| {
        let entry = entry.trim();
        let is_address = entry.parse::<IpAddr>().is_ok() || entry.parse::<IpNet>().is_ok();
        let (host, only) = match entry.rsplit_once(':') {
            Some((host, only)) if !is_address => (host, Some(only)),
            _ => (entry, None),
        };
        let holds = only.is_none_or(|only| only.parse() == Ok(port));
        let host = host.trim_start_matches('[').trim_end_matches(']');
        // For `*.example.com`, the matcher's syntax is `.example.com`.
        let host = host
            .strip_prefix('*')
            .filter(|rest| !rest.is_empty())
            .unwrap_or(host);
        holds.then(|| host.to_owned())
    };
    let entries: Vec<_> = no.split(',').filter_map(of_port).collect();
    entries.join(",")
}

#[cfg(test)]
mod tests;
