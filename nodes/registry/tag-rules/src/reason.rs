//! Why a tag is kept or removed, as operators read it.

use std::fmt;
use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_util::Age;

/// Rules have their number in the configuration, from one.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum KeepReason {
    #[display("rule {rule}: always")]
    Always { rule: usize },
    #[display("rule {rule}: among the newest {limit}")]
    Newest { rule: usize, limit: usize },
    #[display("rule {rule}: restored, and kept beside the newest {limit}")]
    BesideNewest { rule: usize, limit: usize },
    /// The image may be among the newest: the time of its tag is not that of its push.
    #[display("rule {rule}: may be among the newest {limit}; the order of pushes is unknown")]
    UnknownOrder { rule: usize, limit: usize },
    #[display("restored; stays for another {}", Age(*left))]
    Restored { left: Duration },
    #[display("in use at a peer for another {}", Age(*left))]
    InUseAtPeer { left: Duration },
    #[display("rule {rule}: pushed {} ago, within {}", Age(*age), Age(*limit))]
    PushedWithin {
        rule: usize,
        age: Duration,
        limit: Duration,
    },
    #[display("rule {rule}: pulled {} ago, within {}", Age(*age), Age(*limit))]
    PulledWithin {
        rule: usize,
        age: Duration,
        limit: Duration,
    },
    /// Pulls have been recorded for less than the rule's period.
    #[display("rule {rule}: pulls are known for only {} of {}", Age(*recorded), Age(*limit))]
    UnknownPulls {
        rule: usize,
        recorded: Duration,
        limit: Duration,
    },
    /// An operator has marked the image as in use.
    #[display("marked as in use for another {}", Age(*left))]
    Marked { left: Duration },
    /// The tag holds a signature or another attachment of this image.
    #[display("belongs to {_0}")]
    Attachment(Digest),
    /// The same, although the registry lacks the image.
    #[display("{subject} is not in the registry, but {why}")]
    WithoutImage { subject: Digest, why: &'static str },
    #[display("no rule matches the tag")]
    Unmatched,
    #[display("immutable, and not deletable")]
    Undeletable,
    #[display("the storage does not tell when it was pushed")]
    UnknownPush,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoveReason {
    /// Rules match the tag, and none of them keeps it.
    Unkept {
        /// Since the last push.
        age: Duration,
        /// The rules whose patterns match the tag. Never empty.
        unmet: Vec<UnmetRule>,
    },
    /// The tag holds a signature or another attachment of this image, which is nowhere in the registry.
    Detached(Digest),
}

/// A rule that does not keep a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnmetRule {
    pub rule: usize,
    /// The number of images that it keeps, and the rank of this one.
    pub newest: Option<(usize, usize)>,
    pub pushed_within: Option<Duration>,
    /// Its period, and the time since the last pull.
    pub pulled_within: Option<(Duration, Option<Duration>)>,
}

impl fmt::Display for RemoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (age, unmet) = match self {
            Self::Unkept { age, unmet } => (Age(*age), unmet),
            Self::Detached(subject) => {
                return write!(f, "its image {subject} is not in the registry");
            }
        };
        let rules: Vec<String> = unmet.iter().map(ToString::to_string).collect();
        write!(f, "pushed {age} ago; {}", rules.join("; "))
    }
}

impl fmt::Display for UnmetRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let newest = self
            .newest
            .map(|(limit, rank)| format!("the newest {limit} (this is number {rank})"));
        let pushed = self
            .pushed_within
            .map(|limit| format!("{} after the push", Age(limit)));
        let pulled = self.pulled_within.map(|(limit, age)| match age {
            Some(age) => format!(
                "{} after a pull (the last was {} ago)",
                Age(limit),
                Age(age)
            ),
            None => format!("{} after a pull (there was none)", Age(limit)),
        });
        let criteria: Vec<String> = [newest, pushed, pulled].into_iter().flatten().collect();
        write!(f, "rule {} keeps {}", self.rule, criteria.join(", or "))
    }
}
