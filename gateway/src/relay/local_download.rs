//! A blob that the node in this process sends. If its storage fails midway, another node sends the rest.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body::{Body as _, Frame};
use roadstead_http_server::FileBody;
use roadstead_util::SMALL_BUFFER;
use tokio::time::Instant;

use super::{LocalAttempt, Relay};
use crate::call::GatewayCall;
use crate::download::{self, DownloadError, ResumePlan};
use crate::route::{ProxyRoute, RouteKind};
use crate::upstream_node::UpstreamNode;

struct LocalDownload {
    relay: Arc<Relay>,
    body: Body,
    /// `None` once another node has taken over.
    resumption: Option<(LocalAttempt, ResumePlan)>,
    silent_since: Option<Instant>,
}

/// Other responses stay as they are, and so do files, which the server sends without reading the body.
pub(super) fn resumable(
    relay: Arc<Relay>,
    attempt: LocalAttempt,
    response: Response<Body>,
) -> Response<Body> {
    let plan = || {
        // A short body of known size is in memory, and cannot break.
        let size = response.size_hint().exact();
        size.is_none_or(|it| it > SMALL_BUFFER as u64)
            .then_some(())?;
        let head = &attempt.head;
        let route = ProxyRoute::of(&head.method, &relay.node.prefix, head.uri.path(), None);
        let is_download = route.kind == RouteKind::Blob;
        (is_download && response.extensions().get::<FileBody>().is_none()).then_some(())?;
        let length = response.headers().get(CONTENT_LENGTH)?.to_str().ok()?;
        ResumePlan::of(&response, length.parse().ok()?)
    };
    let Some(plan) = plan() else {
        return response;
    };
    response.map(|body| {
        Body::new(LocalDownload {
            relay,
            body,
            resumption: Some((attempt, plan)),
            silent_since: None,
        })
    })
}

impl LocalDownload {
    fn rest(&self, attempt: LocalAttempt, plan: ResumePlan) -> Body {
        let relay = Arc::clone(&self.relay);
        let request = Request::from_parts(attempt.head, Body::empty());
        let (mut call, _no_body) = GatewayCall::parse(&relay.gateway(), request, attempt.handle);
        // The client's token may have expired since.
        call.received_at -= attempt.began.elapsed();
        let call = Arc::new(call);
        let silent_since = self.silent_since.unwrap_or_else(Instant::now);
        let resuming = plan.resume(Arc::clone(&call), None);
        let resuming = Box::pin(async move {
            let serves_pulls =
                |node: &UpstreamNode| node.is_available(false) && node.penalties.is_ready();
            if !relay.finds(serves_pulls).await {
                return Err(DownloadError::NotResumed);
            }
            resuming.await
        });
        download::continued(call, resuming, silent_since)
    }
}

impl http_body::Body for LocalDownload {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match &polled {
            Poll::Pending => {
                self.silent_since.get_or_insert_with(Instant::now);
            }
            Poll::Ready(Some(Ok(frame))) => {
                self.silent_since = None;
                if let (Some((_, plan)), Some(data)) = (&mut self.resumption, frame.data_ref()) {
                    plan.advance(data.len());
                }
            }
            Poll::Ready(Some(Err(error))) => {
                if let Some((attempt, plan)) = self.resumption.take_if(|(_, plan)| !plan.is_done())
                {
                    tracing::info!(%error, path = attempt.head.uri.path(), "a download broke at this node; asking another node for the rest");
                    self.body = self.rest(attempt, plan);
                    return self.poll_frame(context);
                }
            }
            Poll::Ready(None) => {}
        }
        polled
    }
}
