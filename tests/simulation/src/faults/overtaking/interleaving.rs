//! The order and the times of an overtaking: a known narrow moment, or a drawn one.

mod known;

use std::time::Duration;

use roadstead_seeded::chance;

use crate::settings::{Settings, one_of};
use crate::storage::traffic::Moment;
use known::narrow_moments;

/// Around the ends of a lease (8 s), of a request's first attempt (10 s), of its signature (20 s), and of a collection's wait for
/// these (40 s).
const SECONDS_HELD: [u64; 9] = [2, 2, 2, 5, 13, 19, 19, 50, 90];

/// No timeout of the program is that short.
pub(super) const SHORT_HOLD: Duration = Duration::from_secs(2);

const TAG_WRITE: Moment = Moment("put", "/current/link");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Sends only the manifest of the image.
    Tag,
    /// The same, under a tag of its own.
    AddTag,
    /// Gives the tag the other image.
    Move,
    /// Of the image, with its layers.
    Push,
    /// Of a new image with the same layers.
    BuildOn,
    /// Of a new image, in chunks.
    Upload,
    DeleteTag,
    DeleteImage,
    Collect,
    RunRetention,
    /// Of the tag and the image, at each node.
    Pull,
}

impl Step {
    /// Whether the image should have no tag and no pull before this step.
    pub(super) fn needs_garbage(self) -> bool {
        matches!(self, Self::Tag | Self::BuildOn | Self::Collect)
    }
}

/// What happens to the node of the held change.
#[derive(Debug, Clone, Copy)]
pub(super) enum Trouble {
    Pause,
    Crash,
    /// From the members, so that it loses its lease.
    Isolation,
    /// The members carry out its commands, and it hears no answer.
    Deafness,
}

#[derive(Debug, Clone)]
pub(crate) struct Interleaving {
    pub(super) held: Step,
    pub(super) moment: Moment,
    /// So many such requests pass first.
    pub(super) skipped: u64,
    /// Of that request.
    pub(super) delay: Duration,
    pub(super) trouble: Option<(Trouble, Duration)>,
    /// The trouble begins this long after the request, and so meets the node in one of its next steps.
    pub(super) lag: Duration,
    /// This request of the other steps is held up, too, for twice a short hold.
    pub(super) also_held: Option<Moment>,
    /// The other steps begin this long after the request.
    pub(super) wait: Duration,
    pub(super) overtaking: Vec<Step>,
}

impl Interleaving {
    pub(crate) fn draw(settings: &Settings) -> Self {
        loop {
            let drawn = if chance::one_in(3) {
                Self::random()
            } else {
                one_of(&narrow_moments())
            };
            let needs_other_node =
                drawn.trouble.is_some_and(|(_, lasts)| drawn.wait < lasts) && settings.nodes == 1;
            let needs_rule = drawn.held == Step::RunRetention && settings.retention.is_none();

            // A node that is alone is also troubled, only less often.
            if !needs_rule && (!needs_other_node || chance::one_in(4)) {
                return drawn;
            }
        }
    }

    /// A request that takes a few seconds excuses nothing.
    pub(crate) fn is_fault(&self) -> bool {
        self.trouble.is_some() || self.delay > SHORT_HOLD
    }

    /// A tag moves after the deletion of its image has compared it.
    pub(crate) fn move_during_deletion() -> Self {
        Self::holding(Step::DeleteImage, Moment("delete", "/current/link"), 2)
            .after(0, &[Step::Move])
    }

    /// The request of a lost node lands after a gateway has repeated its change, and a client has undone that.
    pub(crate) fn of_repeated_changes() -> Vec<Self> {
        use Step::{AddTag, DeleteImage, DeleteTag, Move, Tag};
        let killed_in = |step, moment| Self::holding(step, moment, 19).with(Trouble::Crash, 19);

        vec![
            killed_in(Move, TAG_WRITE).after(4, &[Tag]),
            killed_in(Tag, TAG_WRITE).after(4, &[DeleteTag]),
            killed_in(DeleteTag, Moment("delete", "/current/link")).after(14, &[Tag]),
            killed_in(DeleteImage, Moment("delete", "/revisions/")).after(14, &[AddTag]),
            // The bucket refuses it as expired, which says nothing about its permissions.
            Self::holding(DeleteImage, Moment("delete", "/revisions/"), 22)
                .with(Trouble::Pause, 23),
        ]
    }

    /// A node continues a push or a deletion after its lease has ended.
    pub(crate) fn of_lost_leases() -> Vec<Self> {
        use Step::{Collect, DeleteImage, DeleteTag, Tag};
        use Trouble::Pause;
        let tag_removal = Moment("delete", "/tags/");

        vec![
            Self::holding(Tag, TAG_WRITE, 21)
                .with(Pause, 60)
                .after(0, &[Collect]),
            Self::holding(Tag, TAG_WRITE, 0)
                .with(Pause, 25)
                .after(12, &[DeleteTag]),
            Self::holding(DeleteImage, tag_removal, 21)
                .with(Pause, 70)
                .after(65, &[Tag]),
        ]
    }

    fn random() -> Self {
        let change = &CHANGES[one_of(&Vec::from_iter(0..CHANGES.len()))];
        let lasts = Duration::from_secs(one_of(&SECONDS_HELD));
        let trouble = chance::percent(70).then(|| {
            one_of(&[
                Trouble::Pause,
                Trouble::Pause,
                Trouble::Crash,
                Trouble::Isolation,
                Trouble::Deafness,
            ])
        });

        // A paused node is late even if its request is not.
        let delay = match trouble {
            Some(Trouble::Pause) => {
                one_of(&[Duration::ZERO, lasts.min(Duration::from_secs(21)), lasts])
            }
            _ => lasts,
        };
        let (moment, skipped) = if chance::one_in(4) {
            (Moment("", ""), chance::within(0..20))
        } else {
            (one_of(change.moments), one_of(&[0, 0, 0, 1, 2]))
        };
        let shortly_before_end = lasts.saturating_sub(Duration::from_secs(3));

        Self {
            held: change.step,
            moment,
            skipped,
            delay,
            trouble: trouble.map(|trouble| (trouble, lasts)),
            lag: one_of(&[Duration::ZERO, chance::millis(0..20)]),
            also_held: chance::one_in(4).then_some(TAG_WRITE),
            wait: one_of(&[
                Duration::ZERO,
                shortly_before_end * 2 / 3,
                shortly_before_end,
            ]),
            overtaking: (0..chance::within(1..4))
                .map(|_| one_of(change.overtaking))
                .collect(),
        }
    }

    /// Holds up the request for so many seconds.
    fn holding(held: Step, moment: Moment, seconds: u64) -> Self {
        Self {
            held,
            moment,
            skipped: 0,
            delay: Duration::from_secs(seconds),
            trouble: None,
            lag: Duration::ZERO,
            also_held: None,
            wait: Duration::ZERO,
            overtaking: Vec::new(),
        }
    }

    fn with(self, trouble: Trouble, seconds: u64) -> Self {
        Self {
            trouble: Some((trouble, Duration::from_secs(seconds))),
            ..self
        }
    }

    fn after(self, seconds: u64, overtaking: &[Step]) -> Self {
        Self {
            wait: Duration::from_secs(seconds),
            overtaking: overtaking.to_vec(),
            ..self
        }
    }
}

/// The held change, and the requests at which it may be held.
struct Held {
    step: Step,
    moments: &'static [Moment],
    overtaking: &'static [Step],
}

const TAG_WRITES: &[Moment] = &[
    Moment("head", "/_manifests/"),
    Moment("put", "/revisions/"),
    Moment("put", "/current/link"),
    Moment("put", "/current/link"),
    Moment("put", "/current/link"),
];

const CHANGES: &[Held] = &[
    Held {
        step: Step::Tag,
        moments: TAG_WRITES,
        overtaking: &[
            Step::Collect,
            Step::Collect,
            Step::DeleteImage,
            Step::DeleteTag,
            Step::Move,
        ],
    },
    Held {
        step: Step::Move,
        moments: TAG_WRITES,
        overtaking: &[
            Step::Tag,
            Step::Tag,
            Step::DeleteTag,
            Step::DeleteImage,
            Step::Pull,
        ],
    },
    Held {
        step: Step::BuildOn,
        moments: &[
            Moment("head", "/blobs/"),
            Moment("put", "/_layers/"),
            Moment("put", "/_manifests/"),
        ],
        overtaking: &[Step::Collect],
    },
    Held {
        step: Step::DeleteTag,
        moments: &[
            Moment("get", "/tags/"),
            Moment("delete", "/tags/"),
            Moment("delete", "/tags/"),
        ],
        overtaking: &[Step::Tag, Step::Tag, Step::Move, Step::Pull],
    },
    Held {
        step: Step::DeleteImage,
        moments: &[
            Moment("head", "/revisions/"),
            Moment("head", "/_layers/"),
            Moment("list", "/tags"),
            Moment("delete", "/tags/"),
            Moment("delete", "/revisions/"),
            Moment("delete", "/revisions/"),
        ],
        overtaking: &[
            Step::Tag,
            Step::AddTag,
            Step::AddTag,
            Step::Move,
            Step::Pull,
        ],
    },
    Held {
        step: Step::Collect,
        moments: &[
            Moment("list", "/blobs/"),
            Moment("list", "/_manifests/tags"),
            Moment("list", "/_layers/sha256/"),
            Moment("delete", "/revisions/"),
            Moment("delete", "/_layers/"),
            Moment("delete", "/blobs/"),
            Moment("delete", "/blobs/"),
        ],
        overtaking: &[
            Step::Push,
            Step::Push,
            Step::BuildOn,
            Step::Tag,
            Step::Pull,
            Step::Collect,
        ],
    },
    Held {
        step: Step::RunRetention,
        moments: &[
            Moment("put", "-notes-"),
            Moment("delete", "/tags/"),
            Moment("delete", "/tags/"),
        ],
        overtaking: &[Step::Move],
    },
];
