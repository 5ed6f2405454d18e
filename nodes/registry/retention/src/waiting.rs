//! Why a scheduled run leaves a repository as it is, until an operator confirms.

use roadstead_tag_rules::{Decision, KeepReason, TaggedImage, UnreliableCause, UnreliableTime};

use crate::planner::RepositoryDecisions;

/// Follows a [`WaitReason`] in a preview.
const CONFIRMATION: &str = "Scheduled runs wait for a confirmation before they remove a tag or an image of this repository";

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(crate) enum WaitReason {
    /// So many tags have times that are not those of pushes.
    #[display(
        "{_1} tags {_0}, so the order of their pushes is unknown: `newest` keeps them until enough images are pushed after them"
    )]
    UnreliableTimes(UnreliableCause, usize),
    /// No tag would be left, apart from those of signatures.
    #[display("no rule keeps any of its tags")]
    Emptied(usize),
    #[display("it has only untagged images, which clients may pull by digest")]
    Untagged,
}

impl WaitReason {
    pub(crate) fn confirming_command(self) -> &'static str {
        match self {
            Self::UnreliableTimes(..) | Self::Emptied(_) => "roadstead retention run",
            Self::Untagged => "roadstead retention run --include-digest-only",
        }
    }

    pub(crate) fn tags(self) -> usize {
        match self {
            Self::UnreliableTimes(_, tags) | Self::Emptied(tags) => tags,
            Self::Untagged => 0,
        }
    }
}

impl RepositoryDecisions {
    /// A sentence for a preview, if scheduled runs skip the repository.
    pub fn warning(&self) -> Option<String> {
        if let Some(error) = &self.failure {
            return Some(format!("{} skipped: {error}", self.name));
        }
        let (name, reason) = (&self.name, self.wait_reason()?);
        Some(format!("{name}: {reason}. {CONFIRMATION}"))
    }

    pub(crate) fn wait_reason(&self) -> Option<WaitReason> {
        self.emptied().or_else(|| self.unreliable_times())
    }

    fn emptied(&self) -> Option<WaitReason> {
        let tags = self.images.iter();
        let mut tags = tags.filter(|it| it.0.subject().is_none()).peekable();
        if tags.peek().is_none() {
            let loses_images = self.released().any(|it| it.image.subjects.is_empty());
            return loses_images.then_some(WaitReason::Untagged);
        }
        let is_emptied = tags.all(|it| it.1.removes());
        is_emptied.then(|| WaitReason::Emptied(self.removed().count()))
    }

    /// Only times that bear on a decision count. The end of a series of pushes is not certain, so there each removal does.
    fn unreliable_times(&self) -> Option<WaitReason> {
        let is_open = |times: &UnreliableTime, it: &TaggedImage| {
            times.contains(it) && !self.unreliable.is_confirmed(it)
        };
        let matters = |times: &&UnreliableTime| {
            self.images.iter().any(|(image, decision)| {
                let is_affected = match decision {
                    Decision::Keep(reason) => matches!(reason, KeepReason::UnknownOrder { .. }),
                    Decision::Remove(_) => times.cause == UnreliableCause::NameOrder,
                };
                is_affected && is_open(times, image)
            })
        };
        let open = self.unreliable.open.iter();
        let cause = open.clone().filter(matters).map(|it| it.cause).min()?;
        let open = open.filter(|it| it.cause == cause);
        let tags = self.images.iter();
        let tags = tags.filter(|(image, _)| open.clone().any(|times| is_open(times, image)));
        Some(WaitReason::UnreliableTimes(cause, tags.count()))
    }
}
