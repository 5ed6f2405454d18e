//! An endpoint that records requests and sends configured responses.

use std::sync::Mutex;
use std::time::Duration;

use roadstead_mock_http::{MockServer, Request, Response};
use serde_json::Value;
use tokio::sync::mpsc;

/// The number of the event, which tests put into its user agent.
pub(crate) fn number(request: &Request) -> u64 {
    let envelope: Value = serde_json::from_slice(&request.body).expect("an envelope");
    assert_eq!(envelope["events"].as_array().map(Vec::len), Some(1));
    let number = envelope["events"][0]["request"]["useragent"].as_str();
    number.expect("a number").parse().expect("a number")
}

pub(crate) fn reply(status: u16) -> Response {
    Response::new(status).body("ok").keep_alive()
}

pub(crate) fn redirect(status: u16, to: &str) -> Response {
    Response::new(status).header("Location", to).keep_alive()
}

pub(crate) struct Receiver {
    pub(crate) server: MockServer,
    received: mpsc::UnboundedReceiver<Request>,
}

impl Receiver {
    pub(crate) fn answering(answer: impl FnMut(&Request) -> Response + Send + 'static) -> Self {
        let (sender, received) = mpsc::unbounded_channel();
        let answer = Mutex::new(answer);
        let server = MockServer::start(move |request| {
            let response = (answer.lock().expect("no answer panics"))(request);
            let _test_over = sender.send(request.clone());
            response
        });
        Self { server, received }
    }

    /// Always gives this response.
    pub(crate) fn always(response: Response) -> Self {
        Self::answering(move |_| response.clone())
    }

    /// Gives these responses in turn, and then 200.
    pub(crate) fn first(responses: impl Into<Vec<Response>>) -> Self {
        let mut responses = responses.into().into_iter();
        Self::answering(move |_| responses.next().unwrap_or_else(|| reply(200)))
    }

    pub(crate) fn url(&self) -> String {
        format!("{}/hook", self.server.url())
    }

    pub(crate) async fn next(&mut self) -> Request {
        let next = soon("a request", self.received.recv()).await;
        next.expect("the receiver runs")
    }

    /// The numbers of the events in the next requests.
    pub(crate) async fn numbers(&mut self, count: usize) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            numbers.push(number(&self.next().await));
        }
        numbers
    }
}

pub(crate) async fn soon<T>(sentence: &str, future: impl Future<Output = T>) -> T {
    let within = tokio::time::timeout(Duration::from_secs(30), future);
    let elapsed = |_elapsed| panic!("{sentence}: not within 30 s");
    within.await.unwrap_or_else(elapsed)
}
