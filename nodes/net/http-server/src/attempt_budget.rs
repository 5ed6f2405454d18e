//! The headers in which a gateway and a node share the deadline and the retry of a request.
//!
//! They need no signature: a budget can only be smaller than that of a request without one, and only a client that may change a
//! repository can delay its other changes.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use roadstead_util::millis;

/// In a request: an [`AttemptBudget`].
pub const ATTEMPT_BUDGET: HeaderName = HeaderName::from_static("roadstead-budget");
/// In a 503 to a request with a budget: a [`StorageFailure`].
pub const STORAGE_FAILURE: HeaderName = HeaderName::from_static("roadstead-storage-failure");

/// How long a request may wait for a storage that does not answer. containerd waits 30 s for a response.
pub const REQUEST_DEADLINE: Duration = Duration::from_secs(25);
/// A shorter deadline would let a client cut off its requests to a working store.
pub const SHORTEST_DEADLINE: Duration = Duration::from_secs(3);

/// How long an attempt that a gateway has given up may still take effect. Its node may go on until its deadline, and a bucket accepts
/// a signed request for another 30 s.
pub const LONGEST_PENDING: Duration = Duration::from_secs(45);

/// The place of an attempt among those that may reach the storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptTurn {
    /// No other node follows: the retry is this node's.
    Only,
    /// The gateway keeps the retry for another node.
    First,
    /// The storage has failed at another node.
    Second,
}

/// A node's share of a request's budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptBudget {
    pub deadline: Duration,
    pub turn: AttemptTurn,
    /// For how long an earlier attempt may still take effect.
    pub pending: Duration,
}

/// Nearly all requests have one of these, which are neither formatted nor parsed.
static USUAL: [(AttemptBudget, HeaderValue); 2] = [
    (
        AttemptBudget::FIRST,
        HeaderValue::from_static("deadline=15000, turn=first"),
    ),
    (
        AttemptBudget::WHOLE,
        HeaderValue::from_static("deadline=25000, turn=only"),
    ),
];

impl AttemptBudget {
    /// The first of two nodes leaves the second the time for one attempt at the store.
    pub const FIRST: Self = Self {
        deadline: Duration::from_secs(15),
        turn: AttemptTurn::First,
        pending: Duration::ZERO,
    };

    /// The budget of a request that names none.
    pub const WHOLE: Self = Self {
        deadline: REQUEST_DEADLINE,
        turn: AttemptTurn::Only,
        pending: Duration::ZERO,
    };

    pub fn read(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(ATTEMPT_BUDGET)?;
        if let Some((budget, _)) = USUAL.iter().find(|it| it.1 == value) {
            return Some(*budget);
        }
        let text = value.to_str().ok()?;
        let turn = match field(text, "turn")? {
            "only" => AttemptTurn::Only,
            "first" => AttemptTurn::First,
            "second" => AttemptTurn::Second,
            _unknown => return None,
        };
        let deadline = duration(text, "deadline")?.clamp(SHORTEST_DEADLINE, REQUEST_DEADLINE);
        let pending = duration(text, "pending")
            .unwrap_or_default()
            .min(LONGEST_PENDING);
        Some(Self {
            deadline,
            turn,
            pending,
        })
    }

    pub fn write(self, headers: &mut HeaderMap) {
        if let Some((_, value)) = USUAL.iter().find(|it| it.0 == self) {
            headers.insert(ATTEMPT_BUDGET, value.clone());
            return;
        }
        let turn = match self.turn {
            AttemptTurn::Only => "only",
            AttemptTurn::First => "first",
            AttemptTurn::Second => "second",
        };
        let deadline = millis(self.deadline);
        let text = match millis(self.pending) {
            0 => format!("deadline={deadline}, turn={turn}"),
            pending => format!("deadline={deadline}, turn={turn}, pending={pending}"),
        };
        insert(headers, ATTEMPT_BUDGET, text);
    }
}

/// A node's report that its storage has failed a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageFailure {
    /// The part of the deadline that is used up.
    pub waited: Duration,
    /// The pause before a retry; `None` if the store should get none.
    pub pause: Option<Duration>,
}

impl StorageFailure {
    pub fn read(headers: &HeaderMap) -> Option<Self> {
        let text = headers.get(STORAGE_FAILURE)?.to_str().ok()?;
        Some(Self {
            waited: duration(text, "waited")?,
            pause: duration(text, "pause"),
        })
    }

    pub fn write(self, headers: &mut HeaderMap) {
        let waited = millis(self.waited);
        let text = match self.pause {
            Some(pause) => format!("waited={waited}, pause={}", millis(pause)),
            None => format!("waited={waited}"),
        };
        insert(headers, STORAGE_FAILURE, text);
    }
}

/// Other fields are ignored, so that later releases can add some.
fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let mut fields = text.split(',');
    fields.find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='))
}

fn duration(text: &str, name: &str) -> Option<Duration> {
    field(text, name)?.parse().ok().map(Duration::from_millis)
}

fn insert(headers: &mut HeaderMap, name: HeaderName, text: String) {
    if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_values_name_their_deadlines() {
        for (budget, value) in &USUAL {
            assert_eq!(
                duration(value.to_str().unwrap(), "deadline"),
                Some(budget.deadline)
            );
        }
    }

    #[test]
    fn the_headers_keep_their_form() {
        let budget = AttemptBudget {
            deadline: Duration::from_secs(15),
            turn: AttemptTurn::First,
            pending: Duration::ZERO,
        };
        let failure = StorageFailure {
            waited: Duration::from_millis(12),
            pause: Some(Duration::from_millis(250)),
        };
        let mut headers = HeaderMap::new();
        budget.write(&mut headers);
        failure.write(&mut headers);
        assert_eq!(headers["roadstead-budget"], "deadline=15000, turn=first");
        assert_eq!(headers["roadstead-storage-failure"], "waited=12, pause=250");
        assert_eq!(AttemptBudget::read(&headers), Some(budget));
        assert_eq!(StorageFailure::read(&headers), Some(failure));
    }

    #[test]
    fn a_pending_attempt_is_named_and_limited() {
        let mut budget = AttemptBudget::WHOLE;
        budget.pending = Duration::from_hours(1);
        let mut headers = HeaderMap::new();
        budget.write(&mut headers);

        let written = "deadline=25000, turn=only, pending=3600000";
        assert_eq!(headers["roadstead-budget"], written);
        let read = AttemptBudget::read(&headers).unwrap();
        assert_eq!(read.pending, LONGEST_PENDING);
    }

    #[test]
    fn a_deadline_stays_within_its_limits() {
        for (text, deadline) in [
            ("deadline=18446744073709551615,turn=only", Some(25)),
            ("turn=second, deadline=0, later=1", Some(3)),
            ("deadline=-1, turn=only", None),
            ("deadline=9000, turn=third", None),
            ("", None),
        ] {
            let headers = HeaderMap::from_iter([(ATTEMPT_BUDGET, text.parse().unwrap())]);
            let read = AttemptBudget::read(&headers);
            assert_eq!(read.map(|it| it.deadline.as_secs()), deadline, "{text}");
        }
    }
}
