//! Connections to other processes; simulations replace the transport.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{BoxError, Service};

use super::refusal_stream::TlsRefusal;
use super::{ClusterIdentity, InvalidAddress, channel};

/// Connects to other processes of a cluster.
pub trait Connect: fmt::Debug + Send + Sync {
    /// A connection to the process at `host:port`. It opens when it is first used, and reopens after errors.
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress>;
}

impl Connect for ClusterIdentity {
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress> {
        channel(addr, self)
            .map(|(channel, refusal)| MemberConnection(MemberTransport::Channel(channel, refusal)))
    }
}

type Called = Result<Response<Body>, BoxError>;

/// Carries requests without a network connection.
pub trait Transport: Send + Sync {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Called>;
}

/// A connection to another process. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("MemberConnection")]
pub struct MemberConnection(MemberTransport);

#[derive(Clone)]
enum MemberTransport {
    Channel(Channel, TlsRefusal),
    Transport(Arc<dyn Transport>),
}

impl MemberConnection {
    pub fn over(transport: Arc<dyn Transport>) -> Self {
        Self(MemberTransport::Transport(transport))
    }
}

impl Service<Request<Body>> for MemberConnection {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Called>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.0 {
            MemberTransport::Channel(channel, _) => {
                channel.poll_ready(context).map_err(BoxError::from)
            }
            MemberTransport::Transport(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &mut self.0 {
            MemberTransport::Channel(channel, refusal) => {
                let (called, refusal) = (channel.call(request), refusal.clone());
                Box::pin(async move {
                    called.await.map_err(|error| match refusal.take() {
                        Some(failure) => failure.into(),
                        None => error.into(),
                    })
                })
            }
            MemberTransport::Transport(transport) => transport.send(request),
        }
    }
}
