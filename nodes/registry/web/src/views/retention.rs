//! What retention removes and when, its reasons, and the tags that it has removed.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_config::RetentionRule;
use roadstead_repository::ImageNote;
use roadstead_retention::{Removals, ScheduledRun, TagCount};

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
    pub count: TagCount,
    /// Tags that stay with their image.
    pub attachments: usize,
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
    Run(ScheduledRun),
}

#[derive(Debug, Template)]
#[template(path = "retention.html")]
pub(crate) struct RetentionView<'a> {
    pub frame: &'a Frame,
    /// Each with its number.
    pub rules: Vec<(usize, RetentionRule)>,
    /// Names the settings that seem mistyped, and have switched retention off.
    pub problem: Option<String>,
    pub may_run: bool,
    /// Identifies the settings of this node: another one may receive the form.
    pub settings: String,
    /// A sentence for each node whose settings differ from those of the oldest node.
    pub differences: Vec<String>,
    pub schedule: RetentionSchedule,
    pub undo: Duration,
    /// `None` without rules, and until all repositories are read.
    pub outlook: Option<Arc<Count<RetentionOutlook>>>,
    /// A later page of one of the lists, which is shown alone.
    pub later: Option<DecisionList>,
    /// Text that the names of the removed tags contain.
    pub filter: String,
    pub restorable: &'a [ImageNote],
    /// The number of restorable tags, including those that the page has no room for.
    pub all_restorable: usize,
}

/// The box at the top of the page. `tone` is its CSS class.
struct Answer {
    tone: &'static str,
    headline: String,
    details: Vec<String>,
}

impl Answer {
    fn new(tone: &'static str, headline: &str, detail: &str) -> Self {
        Self {
            tone,
            headline: headline.to_owned(),
            details: vec![detail.to_owned()],
        }
    }
}

/// `team/app:v1`, and the time until which it can be restored.
fn restorable_image(removed: &ImageNote) -> (String, SystemTime) {
    let image = format!("{}:{}", removed.repository, removed.listed_tag());
    (image, removed.until.into())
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
            "Tags to remove"
        } else {
            "Tags that stay"
        }
    }
}

fn keeps(rule: &RetentionRule) -> String {
    let newest = rule.keep.newest.map(|count| match count {
        1 => "the newest image".to_owned(),
        count => format!("the newest {} images", format::number(count)),
    });
    let within = |what, period: Option<Duration>| {
        period.map(|period| format!("tags {what} within {}", format::duration(period)))
    };
    let always = rule.keep.always.then(|| "all of them, always".to_owned());
    let criteria = [
        always,
        newest,
        within("pushed", rule.keep.pushed_within),
        within("pulled", rule.keep.pulled_within),
    ];
    let criteria: Vec<String> = criteria.into_iter().flatten().collect();
    let untagged = if rule.remove_untagged {
        "; untagged images go"
    } else {
        ""
    };
    let in_use = rule.in_use.map_or_default(|period| {
        format!(
            "; a pull keeps a former image for {}",
            format::duration(period)
        )
    });
    format!("{}{untagged}{in_use}", criteria.join(", and "))
}

/// `2 tags and 3 untagged images`; with `all`, `2 of 25 tags`.
fn amount(removals: Removals, all: Option<usize>) -> String {
    let part = all.map(|_| format!("{} of ", format::number(removals.tags)));
    let tags = part.unwrap_or_default() + &format::count(all.unwrap_or(removals.tags), "tag");
    let untagged = format::count(removals.untagged, "untagged image");
    match (removals.tags, removals.untagged) {
        (_, 0) => tags,
        (0, _) => untagged,
        _ => format!("{tags} and {untagged}"),
    }
}

impl RetentionView<'_> {
    fn answer(&self) -> Answer {
        const STAY: &str = "All tags stay.";
        let count = self.outlook.as_ref().map(|it| &it.value.count);
        match (&self.problem, count) {
            (Some(problem), _) => Answer::new(" bad", STAY, problem),
            (None, Some(count)) if count.to_remove.total() == 0 => self.all_stay(count.all),
            (None, Some(count)) => self.forecast(count),
            (None, None) if self.rules.is_empty() => {
                let reason = match self.frame.administered {
                    Some(_) => "No retention rule names your repositories.",
                    None => "The configuration has no retention.rules.",
                };
                Answer::new(" idle", STAY, reason)
            }
            (None, None) => Answer::new(
                " idle",
                "The registry is reading the tags.",
                "Reload this page in a moment. If reading fails, the log has the reason.",
            ),
        }
    }

    fn all_stay(&self, tags: usize) -> Answer {
        let next = match self.schedule {
            RetentionSchedule::Run(ScheduledRun { at, .. }) => {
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
        Answer::new("", &headline, &next)
    }

    fn forecast(&self, count: &TagCount) -> Answer {
        const GO: [&str; 2] = ["goes", "go"];
        let when = |at| format::when(self.frame.now, at);
        let subject = |removals: Removals, [one, several]: [&str; 2]| {
            let verb = if removals.total() == 1 { one } else { several };
            format!("{} {verb}", amount(removals, Some(count.all)))
        };
        let (going, mut details) = (count.to_remove, Vec::new());
        let (tone, headline) = match self.schedule {
            RetentionSchedule::Paused => {
                details.push(self.pause());
                (" warn", format!("{}.", subject(going, ["would go"; 2])))
            }
            RetentionSchedule::OnRequest => ("", subject(going, GO) + " when you start a run."),
            RetentionSchedule::Run(run) => {
                let due = count.within(run.limit);
                if due.len() < count.unattended.len() {
                    let limit = format::count(run.limit, "tag") + " and untagged images";
                    details.push(format!("A scheduled run removes at most {limit}."));
                }
                let due = due.into_values().fold(Removals::default(), Removals::plus);
                let (tags, untagged) = (going.tags - due.tags, going.untagged - due.untagged);
                let waits = subject(Removals { tags, untagged }, ["waits", "wait"]);
                let waits = format!("{waits} for a confirmation.");
                let tone = if tags + untagged > 0 { " warn" } else { "" };
                if due.total() == 0 {
                    (tone, waits)
                } else {
                    let dry = match (run.after_dry_run, run.paused) {
                        (Some(_), _) => Some(format!(
                            "The rules are new, so the run {} removes nothing.",
                            when(run.at)
                        )),
                        (None, 0) => None,
                        (None, paused) => Some(format!(
                            "Some rules are new, so {} of them go one run later.",
                            format::number(paused)
                        )),
                    };
                    details.extend(
                        dry.into_iter()
                            .chain((tags + untagged > 0).then_some(waits)),
                    );
                    let at = when(run.after_dry_run.unwrap_or(run.at));
                    (tone, format!("{} {at}.", subject(due, GO)))
                }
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
        let count = self.outlook.as_ref().map(|it| &it.value.count);
        self.may_run && count.is_some_and(|it| it.all + it.to_remove.untagged > 0)
    }

    fn warnings(&self) -> Vec<&String> {
        let of_repositories = self.outlook.iter().flat_map(|it| &it.value.count.warnings);
        self.differences.iter().chain(of_repositories).collect()
    }

    /// The lists below the answer, with their titles.
    fn going(&self) -> Vec<(&'static str, &DecisionList)> {
        let mut lists = match (&self.later, &self.outlook) {
            (Some(later), _) => vec![(later.title(), later)],
            (None, Some(outlook)) => vec![
                (outlook.value.going.title(), &outlook.value.going),
                ("Untagged images that go", &outlook.value.going_untagged),
            ],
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
    pub to_remove: Removals,
    pub undo: Duration,
    pub settings: String,
    pub warnings: Vec<String>,
}
