//! What retention removes and when, its reasons, and the tags that it has removed.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_oci::Digest;

use super::query;
use crate::format;
use crate::frame::Frame;
use crate::views::Count;

#[derive(Debug)]
pub(crate) struct DecisionRow {
    /// `team/app:v1`, or `team/app@sha256:…`
    pub image: String,
    pub reason: String,
}

/// A page of the tags that go, or of those that stay.
#[derive(Debug, Default)]
pub(crate) struct DecisionList {
    pub removes: bool,
    pub rows: Vec<DecisionRow>,
    /// The next page begins after this repository and so many further tags.
    pub next: Option<(String, usize)>,
}

/// The decisions about all repositories.
#[derive(Debug, Default)]
pub(crate) struct RetentionOutlook {
    pub all: usize,
    pub to_remove: usize,
    /// Those of `to_remove` whose repository waits for a confirmation.
    pub waiting: usize,
    /// Tags that stay with their image.
    pub attachments: usize,
    /// Images without a tag that go.
    pub untagged: usize,
    pub warnings: Vec<String>,
    /// The first pages.
    pub going: DecisionList,
    pub going_untagged: DecisionList,
    pub staying: DecisionList,
}

/// The next run that no operator starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RetentionSchedule {
    OnRequest,
    /// The registry is read-only, or its nodes have different settings.
    Paused,
    Run {
        at: SystemTime,
        /// Set if the rules are new: that run removes nothing, and this is the time of the one after it.
        after_dry_run: Option<SystemTime>,
        /// It waits for a confirmation if it would remove more tags.
        limit: usize,
    },
}

#[derive(Debug)]
pub(crate) struct RuleRow {
    pub repositories: String,
    pub tags: String,
    pub always: bool,
    pub newest: Option<usize>,
    pub pushed_within: Option<Duration>,
    pub pulled_within: Option<Duration>,
    pub removes_untagged: bool,
}

#[derive(Debug)]
pub(crate) struct RestorableRow {
    /// `team/app:v1`
    pub image: String,
    pub digest: Digest,
    pub until: SystemTime,
}

#[derive(Debug, Template)]
#[template(path = "retention.html")]
pub(crate) struct RetentionView<'a> {
    pub frame: &'a Frame,
    pub rules: Vec<RuleRow>,
    /// The doubtful settings that have switched retention off.
    pub problem: Option<String>,
    pub may_run: bool,
    /// Identifies the settings of this node: another one may receive the form.
    pub settings: String,
    /// Between the settings of nodes.
    pub differences: Vec<String>,
    pub schedule: RetentionSchedule,
    pub undo: Duration,
    /// `None` without rules, and until all repositories are read.
    pub outlook: Option<Arc<Count<RetentionOutlook>>>,
    /// A later page of one of the lists, which is shown alone.
    pub later: Option<DecisionList>,
    /// Text that the names of the removed tags contain.
    pub filter: String,
    pub restorable: Vec<RestorableRow>,
    /// Also those beyond the rows.
    pub all_restorable: usize,
}

struct Answer {
    tone: &'static str,
    headline: String,
    details: Vec<String>,
}

impl DecisionList {
    fn next_query(&self) -> Option<String> {
        let (after, from) = self.next.as_ref()?;
        let list = if self.removes { "going" } else { "staying" };
        Some(query(&[
            ("list", list),
            ("after", after),
            ("from", &from.to_string()),
        ]))
    }

    fn title(&self) -> &'static str {
        if self.removes {
            "Tags that go"
        } else {
            "Tags that stay"
        }
    }
}

impl RuleRow {
    fn keeps(&self) -> String {
        let newest = self.newest.map(|count| match count {
            1 => "the newest image".to_owned(),
            count => format!("the newest {} images", format::number(count)),
        });
        let within = |what, period: Option<Duration>| {
            period.map(|period| format!("tags {what} within {}", format::duration(period)))
        };
        let always = self.always.then(|| "all of them, always".to_owned());
        let criteria = [
            always,
            newest,
            within("pushed", self.pushed_within),
            within("pulled", self.pulled_within),
        ];
        let criteria: Vec<String> = criteria.into_iter().flatten().collect();
        let untagged = if self.removes_untagged {
            "; untagged images go"
        } else {
            ""
        };
        format!("{}{untagged}", criteria.join(", and "))
    }
}

impl RetentionOutlook {
    /// `2 of 25 tags go`, with the verb for one and for several.
    fn subject(&self, tags: usize, [one, several]: [&str; 2]) -> String {
        let of_all = format!(
            "{} of {}",
            format::number(tags),
            format::count(self.all, "tag")
        );
        let untagged = format::count(self.untagged, "untagged image");
        let verb = if tags + self.untagged == 1 {
            one
        } else {
            several
        };
        match (tags, self.untagged) {
            (_, 0) => format!("{of_all} {verb}"),
            (0, _) => format!("{untagged} {verb}"),
            _ => format!("{of_all} and {untagged} {verb}"),
        }
    }
}

impl RetentionView<'_> {
    fn answer(&self) -> Answer {
        let stay = "All tags stay.".to_owned();
        let (tone, headline, detail) = match (&self.problem, &self.outlook) {
            (Some(problem), _) => (" bad", stay, problem.clone()),
            (None, Some(it)) if it.value.to_remove + it.value.untagged == 0 => {
                return self.all_stay(it.value.all);
            }
            (None, Some(outlook)) => return self.forecast(&outlook.value),
            (None, None) if self.rules.is_empty() => (
                " idle",
                stay,
                "The configuration has no retention.rules.".to_owned(),
            ),
            (None, None) => {
                let headline = "The registry is reading the tags.".to_owned();
                (
                    " idle",
                    headline,
                    "Reload this page in a moment. If reading fails, the log has the reason."
                        .to_owned(),
                )
            }
        };
        Answer {
            tone,
            headline,
            details: vec![detail],
        }
    }

    fn all_stay(&self, tags: usize) -> Answer {
        let next = match self.schedule {
            RetentionSchedule::Run { at, .. } => {
                format!("The next run is {}.", format::when(self.frame.now, at))
            }
            RetentionSchedule::OnRequest => "Runs start only on request.".to_owned(),
            RetentionSchedule::Paused => self.pause(),
        };
        let headline = match tags {
            0 => "The repositories that the rules name have no tags.".to_owned(),
            1 => "The only tag stays.".to_owned(),
            all => format!("All {} stay.", format::count(all, "tag")),
        };
        Answer {
            tone: "",
            headline,
            details: vec![next],
        }
    }

    fn forecast(&self, outlook: &RetentionOutlook) -> Answer {
        const GO: [&str; 2] = ["goes", "go"];
        let when = |at| format::when(self.frame.now, at);
        let (going, unattended) = (outlook.to_remove, outlook.to_remove - outlook.waiting);
        let waits = format!(
            "{} for a confirmation.",
            outlook.subject(going, ["waits", "wait"])
        );
        let mut details = Vec::new();
        let (tone, headline) = match self.schedule {
            RetentionSchedule::Paused => {
                details.push(self.pause());
                (
                    " warn",
                    format!("{}.", outlook.subject(going, ["would go"; 2])),
                )
            }
            RetentionSchedule::OnRequest => (
                "",
                format!("{} when you start a run.", outlook.subject(going, GO)),
            ),
            RetentionSchedule::Run { limit, .. } if unattended > limit => {
                let limit = format::count(limit, "tag");
                details.push(format!("A scheduled run removes at most {limit}."));
                (" warn", waits)
            }
            RetentionSchedule::Run { .. } if unattended == 0 && going > 0 => (" warn", waits),
            RetentionSchedule::Run {
                at, after_dry_run, ..
            } => {
                let dry = after_dry_run.map(|_| when(at));
                details.extend(
                    dry.map(|at| format!("The rules are new, so the run {at} removes nothing.")),
                );
                if outlook.waiting > 0 {
                    let waiting = format::count(outlook.waiting, "more tag");
                    details.push(format!("A confirmation is needed for {waiting}."));
                }
                let (subject, at) = (outlook.subject(unattended, GO), after_dry_run.unwrap_or(at));
                (
                    if outlook.waiting > 0 { " warn" } else { "" },
                    format!("{subject} {}.", when(at)),
                )
            }
        };
        details.push(restoration(self.undo));
        Answer {
            tone,
            headline,
            details,
        }
    }

    fn pause(&self) -> String {
        let reason = if self.differences.is_empty() {
            "the registry is read-only"
        } else {
            "the nodes have different settings"
        };
        format!("No run removes a tag while {reason}.")
    }

    fn offers_run(&self) -> bool {
        let has_tags = |it: &Arc<Count<RetentionOutlook>>| it.value.all + it.value.untagged > 0;
        self.may_run && self.outlook.as_ref().is_some_and(has_tags)
    }

    fn warnings(&self) -> Vec<&String> {
        let of_repositories = self.outlook.iter().flat_map(|it| &it.value.warnings);
        self.differences.iter().chain(of_repositories).collect()
    }

    /// The lists below the answer, with their titles.
    fn going(&self) -> Vec<(&'static str, &DecisionList)> {
        let mut lists = match (&self.later, &self.outlook) {
            (Some(later), _) => vec![(later.title(), later)],
            (None, Some(outlook)) => {
                let RetentionOutlook {
                    going,
                    going_untagged,
                    ..
                } = &outlook.value;
                vec![
                    (going.title(), going),
                    ("Untagged images that go", going_untagged),
                ]
            }
            (None, None) => Vec::new(),
        };
        lists.retain(|(_, list)| !list.rows.is_empty());
        lists
    }
}

fn restoration(undo: Duration) -> String {
    if undo.is_zero() {
        return "Removed tags cannot be restored.".to_owned();
    }
    format!(
        "Removed tags can be restored for {}.",
        format::duration(undo)
    )
}

/// Asks for the confirmation of a run.
#[derive(Debug, Template)]
#[template(path = "retention-question.html")]
pub(crate) struct RetentionQuestion<'a> {
    pub frame: &'a Frame,
    pub all: usize,
    pub to_remove: usize,
    pub undo: Duration,
    pub settings: String,
    pub warnings: Vec<String>,
}

impl RetentionQuestion<'_> {
    fn restoration(&self) -> String {
        restoration(self.undo)
    }
}
