//! Why a tag is kept or removed, as operators read it.

use std::fmt;
use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_util::Age;

/// Rules have their number in the configuration, from one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeepReason {
    Always {
        rule: usize,
    },
    Newest {
        rule: usize,
        limit: usize,
    },
    /// The image may be among the newest: the time of its tag is not that of its push.
    UnknownOrder {
        rule: usize,
        limit: usize,
    },
    Restored {
        left: Duration,
    },
    PushedWithin {
        rule: usize,
        age: Duration,
        limit: Duration,
    },
    PulledWithin {
        rule: usize,
        age: Duration,
        limit: Duration,
    },
    /// Pulls have been recorded for less than the rule's period.
    UnknownPulls {
        rule: usize,
        recorded: Duration,
        limit: Duration,
    },
    /// An operator has marked the image as in use.
    Marked {
        left: Duration,
    },
    /// The tag holds a signature or another attachment of this image.
    Attachment(Digest),
    /// The same, although the registry lacks the image.
    WithoutImage {
        subject: Digest,
        why: &'static str,
    },
    /// The tag is immutable, and no rule matches it.
    Immutable,
    /// The tag is immutable, and may not be deleted.
    Undeletable,
    UnknownPush,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoveReason {
    /// No rule keeps the tag.
    Unkept {
        /// Since the last push.
        age: Duration,
        /// The rules whose patterns match the tag.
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

impl fmt::Display for KeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Always { rule } => write!(f, "rule {rule}: always"),
            Self::Newest { rule, limit } => write!(f, "rule {rule}: among the newest {limit}"),
            Self::UnknownOrder { rule, limit } => write!(
                f,
                "rule {rule}: may be among the newest {limit}; the order of pushes is unknown"
            ),
            Self::Restored { left } => write!(f, "restored; stays for another {}", Age(*left)),
            Self::PushedWithin { rule, age, limit } => {
                let (age, limit) = (Age(*age), Age(*limit));
                write!(f, "rule {rule}: pushed {age} ago, within {limit}")
            }
            Self::PulledWithin { rule, age, limit } => {
                let (age, limit) = (Age(*age), Age(*limit));
                write!(f, "rule {rule}: pulled {age} ago, within {limit}")
            }
            Self::UnknownPulls {
                rule,
                recorded,
                limit,
            } => {
                let (recorded, limit) = (Age(*recorded), Age(*limit));
                write!(
                    f,
                    "rule {rule}: pulls are known for only {recorded} of {limit}"
                )
            }
            Self::Marked { left } => write!(f, "marked as in use for another {}", Age(*left)),
            Self::Attachment(subject) => write!(f, "belongs to {subject}"),
            Self::WithoutImage { subject, why } => {
                write!(f, "{subject} is not in the registry, but {why}")
            }
            Self::Immutable => f.write_str("immutable, and no rule matches the tag"),
            Self::Undeletable => f.write_str("immutable, and not deletable"),
            Self::UnknownPush => f.write_str("the storage does not tell when it was pushed"),
        }
    }
}

impl fmt::Display for RemoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (age, unmet) = match self {
            Self::Unkept { age, unmet } => (Age(*age), unmet),
            Self::Detached(subject) => {
                return write!(f, "its image {subject} is not in the registry");
            }
        };
        write!(f, "pushed {age} ago; ")?;
        if unmet.is_empty() {
            return f.write_str("no rule matches the tag");
        }
        for (at, rule) in unmet.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            write!(f, "{separator}{rule}")?;
        }
        Ok(())
    }
}

impl fmt::Display for UnmetRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let newest = self
            .newest
            .map(|(limit, rank)| format!("the newest {limit}, and this is number {rank}"));
        let pushed = self
            .pushed_within
            .map(|limit| format!("{} after the push", Age(limit)));
        let pulled = self.pulled_within.map(|(limit, age)| match age {
            Some(age) => format!(
                "{} after a pull, and the last was {} ago",
                Age(limit),
                Age(age)
            ),
            None => format!("{} after a pull, and there was none", Age(limit)),
        });
        let criteria: Vec<String> = [newest, pushed, pulled].into_iter().flatten().collect();
        write!(f, "rule {} keeps {}", self.rule, criteria.join(", or "))
    }
}
