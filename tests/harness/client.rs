//! An HTTP client for the API: one request per call, with any method, header and body, and the complete response.
//!
//! It follows no redirect, retries nothing, and treats no status as an error: each case states the status that it
//! expects.

mod download;
mod repository;

use std::time::Duration;

use http::{HeaderMap, Request};
use serde_json::Value;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;

pub use download::Download;
pub use repository::Repository;

/// Longer than any response takes on a loopback interface.
const DEADLINE: Duration = Duration::from_mins(1);

/// An HTTP client of one registry.
#[derive(Debug, Clone)]
pub struct Client {
    agent: ureq::Agent,
    base: String,
    is_unrelayed: bool,
    authorization: Option<String>,
}

/// A request that is being built.
#[derive(Debug)]
#[must_use = "a call is made by send()"]
pub struct Call {
    agent: ureq::Agent,
    request: http::request::Builder,
    body: Vec<u8>,
    shown: String,
}

/// A complete response.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The request line, for messages: `GET /v2/`.
    pub request: String,
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Client {
    /// `base` is a scheme and an authority: `http://127.0.0.1:5000`.
    pub fn new(base: &str) -> Self {
        Self::with_timeout(base, DEADLINE)
    }

    /// A client that considers a connection broken after this time without a complete response.
    pub fn with_timeout(base: &str, timeout: Duration) -> Self {
        Self::of(base, timeout, |config| config)
    }

    fn of(
        base: &str,
        timeout: Duration,
        how: impl FnOnce(ConfigBuilder<AgentScope>) -> ConfigBuilder<AgentScope>,
    ) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .accept(ureq::config::AutoHeaderValue::None)
            .timeout_global(Some(timeout))
            .allow_non_standard_methods(true)
            .proxy(None);
        Self {
            agent: how(config).build().into(),
            base: base.to_owned(),
            is_unrelayed: false,
            authorization: None,
        }
    }

    /// A client that opens a new connection for each request.
    pub fn without_keep_alive(base: &str) -> Self {
        Self::of(base, DEADLINE, |config| config.max_idle_connections(0))
    }

    /// Asks as a gateway does, so that a node gives its own answer, and relays no request to another node.
    #[must_use]
    pub fn unrelayed(mut self) -> Self {
        self.is_unrelayed = true;
        self
    }

    /// Sends this header with each request.
    #[must_use]
    pub fn authorized(mut self, authorization: String) -> Self {
        self.authorization = Some(authorization);
        self
    }

    /// Starts a request for `target`: a path, or an absolute URL as in a `Location`.
    pub fn call(&self, method: &str, target: &str) -> Call {
        let url = if target.starts_with('/') {
            format!("{}{target}", self.base)
        } else {
            target.to_owned()
        };
        let mut request = Request::builder().method(method).uri(&url);
        if self.is_unrelayed {
            request = request.header("roadstead-budget", "deadline=25000, turn=only");
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        Call {
            agent: self.agent.clone(),
            request,
            body: Vec::new(),
            shown: format!("{method} {target}"),
        }
    }

    #[track_caller]
    pub fn get(&self, target: &str) -> Answer {
        self.call("GET", target).send()
    }

    #[track_caller]
    pub fn head(&self, target: &str) -> Answer {
        self.call("HEAD", target).send()
    }

    #[track_caller]
    pub fn delete(&self, target: &str) -> Answer {
        self.call("DELETE", target).send()
    }

    #[track_caller]
    pub fn post(&self, target: &str) -> Answer {
        self.call("POST", target).send()
    }

    pub fn repository(&self, name: &str) -> Repository {
        Repository::new(self.clone(), name)
    }

    /// The repositories of the catalog, all on one page.
    #[track_caller]
    pub fn catalog(&self) -> Vec<String> {
        let answer = self.get("/v2/_catalog?n=1000").expect_status(200);
        strings(&answer.json()["repositories"])
    }
}

impl Call {
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.request = self.request.header(name, value);
        self
    }

    /// A body with its length in `Content-Length`.
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// A body without `Content-Length`, as clients send a stream.
    pub fn chunked_body(self, body: impl Into<Vec<u8>>) -> Self {
        self.header("Transfer-Encoding", "chunked").body(body)
    }

    /// # Panics
    /// When there is no complete response.
    #[track_caller]
    pub fn send(self) -> Answer {
        let shown = self.shown.clone();
        self.exchange()
            .unwrap_or_else(|error| panic!("{shown}: {error}"))
    }

    /// The response, or `None` if the connection broke before it was complete.
    pub fn try_send(self) -> Option<Answer> {
        self.exchange().ok()
    }

    /// The same, with the error.
    pub fn answer(self) -> Result<Answer, String> {
        self.exchange().map_err(|error| error.to_string())
    }

    fn exchange(self) -> Result<Answer, ureq::Error> {
        let shown = self.shown.clone();
        let (head, body) = self.respond()?.into_parts();
        let body = body.into_with_config().limit(u64::MAX).read_to_vec()?;
        Ok(Answer {
            request: shown,
            status: head.status.as_u16(),
            headers: head.headers,
            body,
        })
    }

    fn respond(self) -> Result<http::Response<ureq::Body>, ureq::Error> {
        let request = self.request.body(self.body).expect("a well-formed request");
        if request.body().is_empty() && is_bodiless(request.method().as_str()) {
            self.agent.run(request.map(|_| ()))
        } else {
            let request = self.agent.configure_request(request).build();
            self.agent.run(request)
        }
    }
}

/// The path and query of a `Location`, valid for any port that the registry has after a restart.
pub fn path_of(location: &str) -> &str {
    let host = location.find("/v2/").expect("a path of the API");
    location.split_at(host).1
}

/// Methods whose requests carry no `Content-Length: 0` without a body.
fn is_bodiless(method: &str) -> bool {
    !matches!(method, "POST" | "PUT" | "PATCH")
}

impl Answer {
    /// # Panics
    /// When the status differs; the message contains the response.
    #[track_caller]
    #[expect(
        clippy::return_self_not_must_use,
        reason = "the call is an assertion by itself"
    )]
    pub fn expect_status(self, status: u16) -> Self {
        assert_eq!(
            self.status,
            status,
            "{}: {:?}\n{}",
            self.request,
            self.headers,
            self.text()
        );
        self
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// # Panics
    /// When the header is absent.
    #[track_caller]
    pub fn expect_header(&self, name: &str) -> &str {
        self.header(name)
            .unwrap_or_else(|| panic!("{}: no {name} in {:?}", self.request, self.headers))
    }

    /// The `Location` header: the URL to continue an upload, or of the created content.
    #[track_caller]
    pub fn location(&self) -> &str {
        self.expect_header("location")
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{}: {error}: {}", self.request, self.text()))
    }

    /// The codes of an error document: `["MANIFEST_UNKNOWN"]`.
    #[track_caller]
    pub fn codes(&self) -> Vec<String> {
        let document = self.json();
        let errors = document["errors"].as_array().cloned().unwrap_or_default();
        errors
            .iter()
            .filter_map(|error| error["code"].as_str().map(str::to_owned))
            .collect()
    }
}

/// A JSON list of strings; empty for `null`, which the reference writes for an empty list.
fn strings(list: &Value) -> Vec<String> {
    let items = list.as_array().cloned().unwrap_or_default();
    items
        .iter()
        .filter_map(|item| item.as_str().map(str::to_owned))
        .collect()
}
