//! Connections to other processes; simulations replace the transport.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{BoxError, Service, ServiceExt as _};

use super::refusal_stream::TlsRefusal;
use super::{ClusterIdentity, InvalidAddress, channel};

/// Connects to other processes of a cluster.
pub trait Connect: fmt::Debug + Send + Sync {
    /// A connection to the process at `host:port`. It opens when it is first used, and reopens after errors.
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress>;
}

impl Connect for ClusterIdentity {
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress> {
        Ok(MemberConnection(Arc::new(channel(addr, self)?)))
    }
}

type Called = Result<Response<Body>, BoxError>;

/// Carries requests, over a channel or in a simulation.
pub trait Transport: Send + Sync {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Called>;
}

impl Transport for (Channel, TlsRefusal) {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Called> {
        let (channel, refusal) = self.clone();
        Box::pin(async move {
            let called = channel.oneshot(request).await;
            called.map_err(|error| {
                refusal
                    .take()
                    .map_or_else(|| BoxError::from(error), BoxError::from)
            })
        })
    }
}

/// A connection to another process. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("MemberConnection")]
pub struct MemberConnection(Arc<dyn Transport>);

impl MemberConnection {
    pub fn over(transport: Arc<dyn Transport>) -> Self {
        Self(transport)
    }
}

impl Service<Request<Body>> for MemberConnection {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Called>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.send(request)
    }
}
