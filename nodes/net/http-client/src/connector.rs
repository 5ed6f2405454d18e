//! Opens connections for hyper's client: direct or through a proxy, with TLS where the URL has it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use roadstead_dialler::connect_in_simulation;
use roadstead_util::error_chain;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio_util::either::Either;
use tower::Service;

use crate::client::BoxError;
use crate::host_limit::HostLimit;
use crate::response_limit::ResponseLimit;
use crate::tcp::Tcp;
use crate::{ClientOptions, OutgoingProxy};

/// A proxy may have to look the host up and connect on another continent before it answers.
const PROXY_TIMEOUT: Duration = Duration::from_secs(30);

type Opening<S> = Pin<Box<dyn Future<Output = Result<S, BoxError>> + Send>>;
/// A connection to a host or to a proxy.
type RoutedStream = MaybeHttpsStream<TokioIo<TcpStream>>;
type RealOrSimulated = Either<TokioIo<MaybeHttpsStream<RoutedStream>>, DuplexStream>;
type LimitedStream = TokioIo<ResponseLimit<RealOrSimulated>>;

/// Connects to the host of a URL.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    route: ConnectionRoute,
    hosts: HostLimit,
}

/// The connection below TLS: to the host or to its proxy.
#[derive(Clone, Debug)]
struct ConnectionRoute {
    tcp: Tcp,
    options: ClientOptions,
}

impl Connector {
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let tcp = Tcp {
            timeout: options.connect_timeout,
            verifies_tls: options.trust.identifies_servers(),
        };
        let hosts = HostLimit::new(options.connections);
        let options = options.clone();
        let route = ConnectionRoute { tcp, options };
        Self { route, hosts }
    }
}

impl Service<Uri> for Connector {
    type Response = LimitedStream;
    type Error = BoxError;
    type Future = Opening<LimitedStream>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.route.poll_ready(context)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self { route, hosts } = self.clone();
        let limit = route.options.response_limit;
        Box::pin(async move {
            let permit = hosts.acquire(&url).await?;

            let proxy = route.options.proxies.proxy_for(&url);
            let to_proxy = proxy.is_some_and(|proxy| route.is_read_by(&proxy, &url));
            let stream = if let Some(connecting) = url.host().and_then(connect_in_simulation) {
                Either::Right(connecting.await?)
            } else {
                let tls = route.options.trust.config_for(&url).await?;
                let stream = HttpsConnector::from((route, tls)).call(url).await?;
                Either::Left(TokioIo::new(stream))
            };
            let limited = ResponseLimit::new(stream, limit, to_proxy, permit);
            Ok(TokioIo::new(limited))
        })
    }
}

impl Service<Uri> for ConnectionRoute {
    type Response = RoutedStream;
    type Error = BoxError;
    type Future = Opening<RoutedStream>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Some(proxy) = self.options.proxies.proxy_for(&url) else {
            let connecting = self.tcp.call(url);
            return Box::pin(async move { Ok(MaybeHttpsStream::Http(connecting.await?)) });
        };
        let route = self.clone();
        Box::pin(async move {
            let variable = if is_https(&url) {
                "HTTPS_PROXY"
            } else {
                "HTTP_PROXY"
            };
            let opened = tokio::time::timeout(PROXY_TIMEOUT, route.through(&proxy, &url));
            let cause = match opened.await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error_chain(&*error),
                Err(_elapsed) => format!("no answer within {} s", PROXY_TIMEOUT.as_secs()),
            };
            Err(format!("the proxy {proxy} (from {variable}) gives no connection: {cause}").into())
        })
    }
}

impl ConnectionRoute {
    /// An HTTP proxy reads requests for `http` URLs itself, unless a tunnel is wanted; anything else goes through a tunnel.
    fn is_read_by(&self, proxy: &OutgoingProxy, url: &Uri) -> bool {
        !is_socks(proxy.intercept.uri()) && !is_https(url) && !self.options.tunnel_http
    }

    /// Connects by way of the proxy.
    async fn through(self, proxy: &OutgoingProxy, url: &Uri) -> Result<RoutedStream, BoxError> {
        let address = proxy.intercept.uri();
        let host = with_port(url, if is_https(url) { 443 } else { 80 })?;
        if is_socks(address) {
            let mut socks = SocksV5::new(with_port(address, 1080)?, self.tcp);
            if let Some((user, password)) = proxy.intercept.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            let tunnel = socks.call(host).await;
            let tunnel = tunnel.map_err(|error| error.to_string())?;
            return Ok(MaybeHttpsStream::Http(tunnel));
        }
        let is_read = self.is_read_by(proxy, url);
        let tls = self.options.trust.config_for(address).await?;
        let mut to_proxy = HttpsConnector::from((self.tcp, tls));
        if is_read {
            return to_proxy.call(address.clone()).await;
        }
        let mut tunnel = Tunnel::new(address.clone(), to_proxy);
        if let Some(login) = proxy.login() {
            tunnel = tunnel.with_auth(login.clone());
        }
        Ok(tunnel.call(host).await?)
    }
}

fn is_socks(url: &Uri) -> bool {
    url.scheme_str().is_some_and(|it| it.starts_with("socks"))
}

fn is_https(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

/// The URL's host with its port, or with this one if it has none.
fn with_port(url: &Uri, default: u16) -> Result<Uri, http::Error> {
    let host = url.host().unwrap_or_default();
    let port = url.port_u16().unwrap_or(default);
    let scheme = url.scheme_str().unwrap_or("http");
    let builder = Uri::builder()
        .scheme(scheme)
        .authority(format!("{host}:{port}"));
    builder.path_and_query("/").build()
}

#[cfg(test)]
mod tests;
