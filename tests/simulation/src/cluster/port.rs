//! The port for clients of a node or a gateway.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Response;
use http_body_util::BodyExt as _;
use roadstead_http_server::{Arrival, HttpService, NodeIdentity, RequestHandle, answer_challenge};
use roadstead_seeded::chance;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::world::network::{self, Incoming};
use crate::world::{Address, clock};

pub(super) struct Port<S> {
    pub(super) address: Address,
    pub(super) service: S,
    /// A node of a cluster has one.
    pub(super) identity: Option<Arc<NodeIdentity>>,
}

impl<S: HttpService> Port<S> {
    /// Answers requests until the drain, and then gives the open ones some time.
    pub(super) async fn serve(self, drain: &CancellationToken, drain_within: Duration) {
        let requests = TaskTracker::new();
        let mut port = network::listen(self.address);
        while let Some(Some(incoming)) = drain.run_until_cancelled(port.recv()).await {
            requests.spawn(self.answer(incoming));
        }

        drop(port);
        requests.close();
        let _or_cut_off = timeout(drain_within, requests.wait()).await;
    }

    fn answer(&self, incoming: Incoming) -> impl Future<Output = ()> + use<S> {
        let Incoming {
            request,
            mut reply,
            arrived,
        } = incoming;
        let request = request.map(axum::body::Body::from);

        // As on a new connection, which the kernel of a paused process has accepted.
        let now = Instant::now();
        let handle = RequestHandle::simulated(Arrival {
            at: now,
            quiet_since: now,
            sent_after: now - clock::now().saturating_sub(arrived),
        });
        let closed = Arc::clone(handle.closed());
        let responding = match answer_challenge(self.identity.as_deref(), &request) {
            Some(proof) => Box::pin(async { Ok(proof) }),
            None => (self.service)(request, handle),
        };

        async move {
            // A proxy may keep its connection open after its client has left.
            let is_close_passed_on = chance::one_in(2);
            let closing = async {
                reply.abandoned().await;
                closed.store(is_close_passed_on, Ordering::Relaxed);
                std::future::pending().await
            };
            let Ok(response) = tokio::select! {
                biased;
                never = closing => never,
                response = responding => response,
            };

            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(io::Error::other);
            reply.send(body.map(|body| Response::from_parts(head, body)));
        }
    }
}
