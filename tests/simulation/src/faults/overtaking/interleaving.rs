//! The order and the times of an overtaking: a known narrow moment, or a drawn one.

use std::time::Duration;

use roadstead_seeded::chance;

use crate::settings::{Settings, one_of};
use crate::storage::traffic::Moment;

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

    /// The request of a dead node lands after a gateway has repeated its change, and a client has undone that.
    pub(crate) fn of_repeated_changes() -> Vec<Self> {
        use Step::{DeleteTag, Move, Tag};
        let killed_in = |step, moment| Self::holding(step, moment, 19).with(Trouble::Crash, 19);

        vec![
            killed_in(Move, TAG_WRITE).after(4, &[Tag]),
            killed_in(Tag, TAG_WRITE).after(4, &[DeleteTag]),
            killed_in(DeleteTag, Moment("delete", "/current/link")).after(14, &[Tag]),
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

    /// The node has sent its next message to the members by then.
    fn a_moment_later(self) -> Self {
        Self {
            lag: Duration::from_millis(2),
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

/// The moments for which the program has a guard or a fence.
fn narrow_moments() -> Vec<Interleaving> {
    let kinds = [
        of_collections_and_leases(),
        of_deletions(),
        Interleaving::of_repeated_changes(),
    ];
    kinds.concat()
}

fn of_deletions() -> Vec<Interleaving> {
    use Step::{AddTag, DeleteImage, DeleteTag, Move, Pull, RunRetention, Tag};
    use Trouble::Pause;
    let hold = Interleaving::holding;
    let tag_removal = Moment("delete", "/tags/");
    let link_removal = Moment("delete", "/revisions/");

    vec![
        // A tag of the image is written after its deletion has listed the tags.
        hold(DeleteImage, tag_removal, 2).after(0, &[AddTag]),
        hold(DeleteImage, tag_removal, 2).after(0, &[Move]),
        hold(DeleteImage, link_removal, 2).after(0, &[AddTag]),
        Interleaving {
            also_held: Some(TAG_WRITE),
            ..hold(DeleteImage, link_removal, 2).after(0, &[AddTag])
        },
        hold(AddTag, TAG_WRITE, 2).after(0, &[DeleteImage]),
        // A node caches an image during its removal, or misses the deletion.
        hold(DeleteImage, link_removal, 19)
            .with(Pause, 20)
            .after(13, &[Pull]),
        hold(Move, TAG_WRITE, 0)
            .with(Pause, 15)
            .after(0, &[DeleteImage]),
        // A deletion loses its lease just before or after its last check.
        hold(DeleteImage, Moment("list", "/revisions/"), 0)
            .with(Pause, 70)
            .after(65, &[Tag]),
        hold(DeleteImage, link_removal, 0)
            .with(Pause, 70)
            .a_moment_later()
            .after(65, &[Tag]),
        // A removal outlasts its signature.
        hold(DeleteTag, tag_removal, 50).after(45, &[Tag]),
        // A tag moves between the plan of retention and its last look.
        hold(RunRetention, Moment("head", "/current/link"), 4).after(2, &[Move]),
    ]
}

fn of_collections_and_leases() -> Vec<Interleaving> {
    use Step::{BuildOn, Collect, DeleteImage, DeleteTag, Move, Pull, Push, RunRetention, Tag};
    use Trouble::{Crash, Isolation, Pause};
    let hold = Interleaving::holding;
    let tag_write = TAG_WRITE;
    let tag_removal = Moment("delete", "/tags/");
    let link_removal = Moment("delete", "/revisions/");
    let blob_removal = Moment("delete", "/blobs/");
    let second_mark = Interleaving {
        skipped: chance::within(0..4),
        ..hold(Collect, Moment("list", "/_manifests/tags"), 2)
    };

    vec![
        // A collection meets a write under a valid lease, and a write that outlasts its lease or its signature.
        hold(Tag, tag_write, 25).after(0, &[Collect]),
        hold(Tag, tag_write, 0).with(Pause, 60).after(0, &[Collect]),
        hold(Tag, tag_write, 21)
            .with(Pause, 60)
            .after(0, &[Collect]),
        hold(Tag, tag_write, 90)
            .with(Pause, 90)
            .after(0, &[Collect]),
        hold(BuildOn, Moment("put", "/revisions/"), 9).after(0, &[Collect]),
        // Clients want content back that a collection has marked, or is removing.
        hold(Collect, Moment("list", "/blobs/"), 2).after(0, &[Tag]),
        second_mark.after(0, &[one_of(&[Tag, Pull])]),
        hold(Collect, blob_removal, 2).after(0, &[Push]),
        hold(Collect, blob_removal, 19).after(11, &[Push]),
        hold(Collect, blob_removal, 60).after(45, &[Push]),
        // The removal of a former leader is late.
        hold(Collect, blob_removal, 19)
            .with(Crash, 19)
            .after(11, &[Collect, Push]),
        hold(Collect, blob_removal, 25)
            .with(Isolation, 25)
            .after(12, &[Collect, Push]),
        hold(Collect, Moment("list", "/_layers/sha256/"), 0)
            .with(Pause, 60)
            .after(12, &[Collect, Push]),
        // The first attempt of a write or a removal lands after its retry.
        hold(Move, tag_write, 19).after(11, &[Tag]),
        hold(Tag, tag_write, 19).after(11, &[DeleteTag]),
        hold(DeleteTag, tag_removal, 19).after(11, &[Tag]),
        hold(DeleteImage, link_removal, 19).after(11, &[Tag]),
        // A node continues a change that a gateway has completed at another node.
        hold(Move, tag_write, 0).with(Pause, 19).after(12, &[Tag]),
        hold(Tag, tag_write, 0)
            .with(Pause, 25)
            .after(12, &[DeleteImage]),
        hold(
            one_of(&[DeleteTag, DeleteImage]),
            tag_removal,
            one_of(&[0, 21]),
        )
        .with(Pause, 70)
        .after(65, &[Tag]),
        hold(
            DeleteImage,
            one_of(&[Moment("head", "/revisions/"), link_removal]),
            0,
        )
        .with(Pause, 70)
        .after(65, &[Tag]),
        // Two clients create one tag, or a client moves a tag that retention is removing.
        hold(Tag, tag_write, 2).after(0, &[Move]),
        hold(RunRetention, Moment("put", "-notes-"), 2).after(0, &[Move]),
        hold(RunRetention, tag_removal, 2).after(0, &[Move]),
    ]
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
