//! The retention rules that an operator writes, with the mistakes that operators make.

use crate::failures::rng::Rng;

/// Lines of the section that make it doubtful.
const MISTAKES: [&str; 5] = [
    "dryrun: true",
    "enabled: false",
    "ignorepulls: [a]\n  ignorepulls: [b]",
    "pushedwithin: 720h",
    "Rules:",
];

/// One rule for the releases `v*` of all repositories below `team`, maybe one that keeps `latest`, and maybe one that removes
/// all other tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) newest: usize,
    pub(super) keeps_latest: bool,
    pub(super) removes_others: bool,
    pub(super) is_scheduled: bool,
    pub(super) mistake: Option<Mistake>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    Line(&'static str),
    /// All tags, as a regular expression.
    Expression,
    /// `undo` in seconds.
    NoUnit,
}

impl Rules {
    pub(super) const ON_REQUEST: Self = Self {
        newest: 1,
        keeps_latest: true,
        removes_others: true,
        is_scheduled: false,
        mistake: None,
    };

    pub(super) fn random(rng: &mut Rng) -> Self {
        let mistake = match rng.below(16) {
            0 | 1 => Some(Mistake::Line(MISTAKES[rng.size(0, MISTAKES.len())])),
            2 => Some(Mistake::Expression),
            3 => Some(Mistake::NoUnit),
            _ => None,
        };
        Self {
            newest: rng.size(1, 4),
            keeps_latest: rng.below(3) > 0,
            removes_others: rng.below(2) == 0,
            is_scheduled: rng.below(3) == 0,
            mistake,
        }
    }

    /// The checks pull the platforms of an index by digest, which must not protect them for long.
    pub(super) fn yaml(self) -> String {
        let interval = if self.is_scheduled { "1s" } else { "0" };
        let (line, tags, undo) = match self.mistake {
            None => ("", "v*", "72h"),
            Some(Mistake::Line(line)) => (line, "v*", "72h"),
            Some(Mistake::Expression) => ("", ".*", "72h"),
            Some(Mistake::NoUnit) => ("", "v*", "1209600"),
        };
        let latest = if self.keeps_latest {
            "{repositories: ['team/**'], tags: [latest], keep: {always: true}},"
        } else {
            ""
        };
        let others = if self.removes_others {
            "{repositories: ['team/**'], tags: ['*'], keep: {pushedwithin: 1ms}}"
        } else {
            ""
        };
        let newest = self.newest;
        format!(
            "retention:\n  interval: {interval}\n  undo: {undo}\n  inuse: 1s\n  {line}\n  \
             rules: [{{repositories: ['team/**'], tags: ['{tags}'], keep: {{newest: {newest}}}}}, {latest} {others}]\n"
        )
    }
}
