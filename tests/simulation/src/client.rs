//! A client of the distribution API. It tells the model of each request, and checks each answer against it.

mod copies;
mod docker;
mod pull;
mod push;
mod signatures;

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{HeaderMap, Method, Request};
use roadstead_seeded::chance;
use tokio::time::timeout;

use crate::counts::count;
use crate::image::{INDEX, Image, MANIFEST, Tag};
use crate::model::{Change, Span};
use crate::site::Site;
use crate::world::network::{self, Route};
use crate::world::trace::{self, Detail};
use crate::world::{Address, clock};
pub(crate) use copies::CopySource;
pub(crate) use push::{LayerSource, Push};

/// Longer than a lease, for which a deletion may wait.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    site: &'a Site,
    /// `None` behind a balancer, which picks the gateway or a node for each request.
    node: Option<Address>,
    /// A balancer sends only pulls to read-only nodes.
    writes: bool,
    /// How long it waits for an answer.
    patience: Duration,
}

#[derive(Debug)]
struct Answer {
    /// For messages.
    from: String,
    span: Span,
    /// 0 if no answer came.
    status: u16,
    /// The connection broke, as it does when the network loses the request or its answer.
    is_reset: bool,
    headers: HeaderMap,
    body: Bytes,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Adds a line to the history.
    fn note(&self, kind: &str, subject: impl std::fmt::Display) {
        let outcome = match self.status {
            0 => "no answer".to_owned(),
            status => status.to_string(),
        };
        let took = self.span.ended.saturating_sub(self.span.began);
        count(&format!("client: {kind}: {outcome}"));
        trace::record(
            Detail::Clients,
            format_args!(
                "{kind} {subject}: {outcome} from {} after {took:?}",
                self.from
            ),
        );
    }
}

impl<'a> Client<'a> {
    pub(crate) fn behind_balancer(site: &'a Site) -> Self {
        Self {
            site,
            node: None,
            writes: true,
            patience: PATIENCE,
        }
    }

    pub(crate) fn of_node(site: &'a Site, node: Address) -> Self {
        Self {
            node: Some(node),
            ..Self::behind_balancer(site)
        }
    }

    pub(crate) fn with_patience(self, seconds: u64) -> Self {
        Self {
            patience: Duration::from_secs(seconds),
            ..self
        }
    }

    pub(crate) async fn upload_wrong_bytes(self, image: &Image) {
        let [.., announced] = &image.parts[..] else {
            return;
        };
        let mut content: Bytes = announced.content.iter().map(|byte| !byte).collect();
        let uploads = format!("/v2/{}/blobs/uploads/", image.repository);

        let answer = if chance::one_in(3) {
            let path = format!("{uploads}?digest={}", announced.digest);
            self.send(Method::POST, &path, push::BYTES, content).await
        } else {
            let mut opened = self.ask(Method::POST, &uploads).await;
            if opened.status == 202 && chance::one_in(2) {
                let chunk = content.split_to(content.len() / 2);
                let location = push::location(&opened);
                opened = self
                    .send(Method::PATCH, &location, push::BYTES, chunk)
                    .await;
            }
            if opened.status != 202 {
                return;
            }
            let path = format!("{}&digest={}", push::location(&opened), announced.digest);
            self.send(Method::PUT, &path, push::BYTES, content).await
        };
        answer.note("upload wrong bytes", image);
        if answer.status == 201 {
            self.site.violated(
                image.id,
                format_args!("{} accepts other bytes for a part of {image}", answer.from),
            );
        }
    }

    /// Returns whether it was acknowledged.
    pub(crate) async fn retag(self, image: &Image, tag: &Tag) -> bool {
        let path = format!("/v2/{}/manifests/{}", tag.repository, tag.name);
        let change = Change::Push {
            image: image.id,
            tag: Some(tag.clone()),
        };
        let request = self.send(
            Method::PUT,
            &path,
            image.top.media_type,
            image.top.content.clone(),
        );
        let answer = self.change(change, request).await;
        answer.note("tag", format_args!("{} as {tag}", image.id));
        answer.status == 201
    }

    /// Returns whether the tag is gone.
    pub(crate) async fn delete_tag(self, tag: &Tag) -> bool {
        let path = format!("/v2/{}/manifests/{}", tag.repository, tag.name);
        let answer = self
            .change(
                Change::DeleteTag(tag.clone()),
                self.ask(Method::DELETE, &path),
            )
            .await;
        answer.note("delete", tag);
        matches!(answer.status, 202 | 404)
    }

    /// Returns whether the manifest is gone.
    pub(crate) async fn delete_image(self, image: &Image) -> bool {
        let path = format!("/v2/{}/manifests/{}", image.repository, image.top.digest);
        let answer = self
            .change(
                Change::DeleteImage(image.id),
                self.ask(Method::DELETE, &path),
            )
            .await;
        answer.note("delete", image.id);
        matches!(answer.status, 202 | 404)
    }

    /// Only a node with a lease says whether a blob exists. Without one, it relays that question, and says so when it is probed.
    pub(crate) async fn has_lease(self) -> bool {
        let path = format!("/v2/probe/blobs/sha256:{:064}", 0);
        let probed = self.ask(Method::GET, "/readyz").await;
        probed.header("roadstead-no-pushes") != Some("1")
            && self.status_of(Method::HEAD, &path).await == 404
    }

    /// Returns whether a new image could be pushed and pulled, without a retry.
    pub(crate) async fn pushes_and_pulls(self, tag: &Tag) -> bool {
        let image = self.site.model.borrow_mut().new_image(tag.repository);
        let push = Push::new(Rc::clone(&image), Some(tag.clone()), true, 2);
        push.finish(self).await
            && self.resolve(tag).await.is_some()
            && self.pull_parts(&image).await
    }

    /// A request about an index that the model does not know. It has to succeed.
    pub(crate) async fn unchecked(self, method: Method, path: &str, index: Bytes) {
        let answer = self.send(method.clone(), path, INDEX, index).await;
        if !(200..300).contains(&answer.status) {
            trace::violated(&[], format_args!("{method} {path} got {}", answer.status));
        }
    }

    pub(crate) async fn status_of(self, method: Method, path: &str) -> u16 {
        self.ask(method, path).await.status
    }

    async fn change(self, change: Change, request: impl Future<Output = Answer>) -> Answer {
        let attempt = self
            .site
            .model
            .borrow_mut()
            .attempts
            .begin(change, clock::now());
        let answer = request.await;
        let is_acknowledged = matches!(answer.status, 201 | 202);
        self.site
            .model
            .borrow_mut()
            .attempts
            .end(attempt, is_acknowledged, clock::now());
        answer
    }

    async fn ask(self, method: Method, path: &str) -> Answer {
        self.send(method, path, "application/octet-stream", Bytes::new())
            .await
    }

    async fn send(self, method: Method, path: &str, media_type: &str, body: Bytes) -> Answer {
        let mut answer = Answer {
            from: "the balancer".to_owned(),
            span: Span::at(clock::now()),
            status: 0,
            is_reset: false,
            headers: HeaderMap::new(),
            body: Bytes::new(),
        };
        let Some(node) = self
            .node
            .or_else(|| self.site.cluster.pick_server(self.writes))
        else {
            return answer;
        };

        let request = Request::builder()
            .method(&method)
            .uri(path)
            .header(HOST, "registry")
            .header(ACCEPT, MANIFEST)
            .header(ACCEPT, INDEX)
            .header(CONTENT_TYPE, media_type)
            .header(CONTENT_LENGTH, body.len());
        let request = request.body(body).expect("a valid request");
        let route = Route {
            from: Address::Client,
            to: node,
        };
        match timeout(self.patience, network::request(route, request)).await {
            Ok(Ok(response)) => {
                let (head, body) = response.into_parts();
                answer.status = head.status.as_u16();
                answer.headers = head.headers;
                answer.body = body.to_bytes();
            }
            Ok(Err(error)) => answer.is_reset = error.kind() == ErrorKind::ConnectionReset,
            Err(_timed_out) => {}
        }
        answer.from = node.to_string();
        answer.span.ended = clock::now();

        let error = if answer.status >= 400 {
            &answer.body[..]
        } else {
            &[]
        };
        let error = String::from_utf8_lossy(error);
        trace::record(
            Detail::Requests,
            format_args!(
                "  {method} {path:.110} at {node}: {} {}",
                answer.status,
                error.trim()
            ),
        );
        answer
    }
}
