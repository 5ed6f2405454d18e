//! One request through nginx, and the classification of its response: success, broken, unavailable, or wrong.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use roadstead_model::{Attempts, Change, Span};
use roadstead_tests::Answer;
use roadstead_tests::client::Call;
use tokio::time::Instant;

/// The client's pause before a retry.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Failures that a client may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The connection broke, or nginx reports a broken upstream connection with a 502 or 504 of its own.
    Broken,
    /// 503 with `Retry-After` and an error document.
    Unavailable,
    /// Any other response.
    Wrong,
}

/// A failure that a client saw.
#[derive(Debug, Clone)]
pub(super) struct Seen {
    pub(super) failure: Failure,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) words: String,
    pub(super) pushes: bool,
}

/// The kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Pull,
    Push,
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// The client got no response, or an error that does not tell whether its write took effect.
    Unknown,
}

/// A read with a response; other reads prove nothing.
#[derive(Debug)]
struct Read {
    register: String,
    /// `None`: it did not exist.
    value: Option<String>,
    span: Span,
}

/// All failures that the clients of one cluster saw, and their writes and reads of registers. A register is the path of a tag,
/// or of a blob that is pushed and deleted. Its value is a digest.
#[derive(Debug)]
pub(super) struct Record {
    started: Instant,
    inner: Mutex<Inner>,
    stop: Mutex<bool>,
    stopped: Condvar,
}

#[derive(Debug, Default)]
struct Inner {
    writes: Attempts<String, String>,
    reads: Vec<Read>,
    seen: Vec<Seen>,
    /// The end times of complete pulls and pushes.
    done: Vec<(Kind, Instant)>,
    slowest: Duration,
}

impl Record {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            inner: Mutex::default(),
            stop: Mutex::default(),
            stopped: Condvar::new(),
        }
    }

    fn span_since(&self, began: Instant) -> Span {
        Span {
            began: began - self.started,
            ended: self.started.elapsed(),
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request. `None` after a retryable failure, which is recorded.
    pub(super) fn ask(&self, kind: Kind, shown: &str, call: Call) -> Option<Answer> {
        let began = Instant::now();
        let answered = call.answer();
        let ended = Instant::now();
        let failure = judge(answered.as_ref().ok());
        let mut inner = self.inner();
        inner.slowest = inner.slowest.max(ended - began);
        let Some(failure) = failure else {
            return answered.ok();
        };
        let words = answered.as_ref().map_or_else(
            |error| format!("{shown}: the connection broke: {error}"),
            |answer| format!("{shown}: {} {}", answer.status, first_line(&answer.text())),
        );
        inner.seen.push(Seen {
            failure,
            began,
            ended,
            words,
            pushes: kind == Kind::Push,
        });
        None
    }

    /// Records a response that is never allowed.
    pub(super) fn wrong(&self, words: String) {
        let now = Instant::now();
        self.inner().seen.push(Seen {
            failure: Failure::Wrong,
            began: now,
            ended: now,
            words,
            pushes: false,
        });
    }

    pub(super) fn wrote(
        &self,
        register: &str,
        value: Option<&str>,
        began: Instant,
        outcome: Outcome,
    ) {
        let span = self.span_since(began);
        let register = register.to_owned();
        let change = match value {
            Some(digest) => Change::Push {
                image: digest.to_owned(),
                tag: Some(register),
            },
            None => Change::DeleteTag(register),
        };

        let writes = &mut self.inner().writes;
        let attempt = writes.begin(change, span.began);
        writes.end(attempt, outcome == Outcome::Acknowledged, span.ended);
    }

    pub(super) fn read(&self, register: &str, value: Option<String>, began: Instant) {
        let span = self.span_since(began);
        self.inner().reads.push(Read {
            register: register.to_owned(),
            value,
            span,
        });
    }

    /// Records a complete pull or push.
    pub(super) fn done(&self, kind: Kind) {
        self.inner().done.push((kind, Instant::now()));
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        let inner = self.inner();
        inner.done.iter().filter(|(done, _)| *done == kind).count()
    }

    /// Pulls and pushes that ended between these times.
    pub(super) fn ended_within(&self, from: Instant, to: Instant) -> usize {
        let within = |(_, at): &&(Kind, Instant)| from <= *at && *at < to;
        self.inner().done.iter().filter(within).count()
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        self.inner().seen.clone()
    }

    /// The longest response time since the last call.
    pub(super) fn slowest(&self) -> Duration {
        std::mem::take(&mut self.inner().slowest)
    }

    pub(super) fn registers(&self) -> BTreeSet<String> {
        self.inner().writes.tags()
    }

    pub(super) fn reads(&self) -> usize {
        self.inner().reads.len()
    }

    /// Describes each read that the model forbids.
    pub(super) fn refuted(&self) -> Vec<String> {
        let inner = self.inner();
        let refute = |read: &Read| {
            let answers = inner.writes.answers_for(&read.register, read.span);
            if answers.contains(&read.value) {
                return None;
            }

            let writes = inner.writes.visible_changes(&read.register, read.span);
            let writes: Vec<_> = writes.collect();
            Some(format!("{read:?} instead of {answers:?}, after {writes:?}"))
        };
        inner.reads.iter().filter_map(refute).collect()
    }

    pub(super) fn stop(&self) {
        *self.stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.stopped.notify_all();
    }

    pub(super) fn is_stopped(&self) -> bool {
        *self.stop.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The client's pause before it retries.
    pub(super) fn pause(&self) {
        let stop = self.stop.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self
            .stopped
            .wait_timeout_while(stop, AGAIN_AFTER, |stop| !*stop);
        drop(waited);
    }
}

fn first_line(text: &str) -> String {
    text.lines()
        .next()
        .unwrap_or_default()
        .chars()
        .take(300)
        .collect()
}

/// The failure that a response stands for, whatever the request.
pub(super) fn judge(answer: Option<&Answer>) -> Option<Failure> {
    let Some(answer) = answer else {
        return Some(Failure::Broken);
    };
    let is_the_registrys = answer.header("docker-distribution-api-version").is_some();
    match answer.status {
        502 | 504 if !is_the_registrys => Some(Failure::Broken),
        503 if is_unavailable(answer) => Some(Failure::Unavailable),
        500.. => Some(Failure::Wrong),
        _other => None,
    }
}

fn is_unavailable(answer: &Answer) -> bool {
    let document = serde_json::from_slice::<serde_json::Value>(&answer.body);
    let code = document
        .ok()
        .map(|document| document["errors"][0]["code"] == "UNAVAILABLE");
    // A response to HEAD has no body.
    let is_said = code == Some(true) || answer.body.is_empty();
    answer.header("retry-after").is_some() && is_said
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    fn answer(status: u16, headers: &[(&'static str, &str)], body: &str) -> Answer {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().expect("a value"));
        }
        Answer {
            request: String::new(),
            status,
            headers: map,
            body: body.as_bytes().to_vec(),
        }
    }

    #[test]
    fn responses_are_classified_by_failure() {
        let ours = ("docker-distribution-api-version", "registry/2.0");
        let later = ("retry-after", "5");
        let document = r#"{"errors":[{"code":"UNAVAILABLE"}]}"#;
        let judged = |status, headers: &[_], body| judge(Some(&answer(status, headers, body)));
        assert_eq!(judge(None), Some(Failure::Broken));
        assert_eq!(judged(502, &[], "<html>"), Some(Failure::Broken));
        assert_eq!(judged(502, &[ours], ""), Some(Failure::Wrong));
        assert_eq!(
            judged(503, &[ours, later], document),
            Some(Failure::Unavailable)
        );
        assert_eq!(judged(503, &[ours], document), Some(Failure::Wrong));
        assert_eq!(judged(503, &[ours, later], "{}"), Some(Failure::Wrong));
        assert_eq!(judged(500, &[ours], document), Some(Failure::Wrong));
        assert_eq!(
            judged(404, &[ours], ""),
            None,
            "the response is as expected"
        );
        assert_eq!(judged(201, &[ours], ""), None);
    }
}
