//! `retention`: the tags that are kept. Roadstead's own.

use std::time::Duration;

use crate::reader::{SettingReader, long_period, texts};
use crate::{patterns, scalar};

const INTERVAL: Duration = Duration::from_hours(24);

/// A weekend, and a day to notice.
const UNDO: Duration = Duration::from_hours(72);

/// Most deployments replace a machine within a month, and then pull their images again.
const IN_USE: Duration = Duration::from_hours(720);

/// Settings under `history`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistorySettings {
    /// `undo` (duration): how long you can restore overwritten and deleted images, as in `7d`. If you remove the
    /// setting, undo periods that have begun continue; `0s` ends them all.
    pub undo: Option<Duration>,
}

impl HistorySettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let undo = reader.period("history.undo", long_period);
        Self { undo }
    }
}

/// Settings under `retention`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionSettings {
    /// `interval` (duration): time between two runs; 0: only by `retention run`. Default: `24h`. `None` for 0.
    pub interval: Option<Duration>,
    /// `undo` (duration): time for which removed tags can be restored, including tags removed before you changed this
    /// setting. `history.undo`, if set, is the default. Default: `72h`.
    pub undo: Duration,
    /// `inuse` (duration): how long an image is kept after a [pull by digest or a mark](retention.md#images-in-use),
    /// and a tag after you restore it. Default: `720h`.
    pub in_use: Duration,
    /// `ignorepulls` (list of names): users and access tokens whose pulls do not count.
    pub ignore_pulls: Vec<String>,
    /// `rules`. Never empty.
    pub rules: Vec<RetentionRule>,
}

/// An item of `retention.rules`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionRule {
    /// `repositories` (list of patterns): repositories of the rule: `*` matches any text without a slash, `**` also
    /// slashes. Required.
    pub repositories: Vec<String>,
    /// `tags` (list of patterns): tags of the rule: `*` for any text. Required.
    pub tags: Vec<String>,
    /// `except` (list of patterns): tags that this rule leaves out, such as `*-rc*`.
    pub except: Vec<String>,
    /// `exceptrepositories` (list of patterns): repositories that this rule leaves out, such as `*/cache`.
    pub except_repositories: Vec<String>,
    /// `keep`: each of its criteria keeps a tag.
    pub keep: KeepSettings,
    /// `removeuntagged` (boolean): also [removes images without a tag](retention.md#freed-space) from the rule's
    /// repositories. Default: false.
    pub remove_untagged: bool,
    /// `inuse` (duration): a [shorter `retention.inuse`](retention.md#build-caches) for the former images of the rule's
    /// tags.
    pub in_use: Option<Duration>,
}

/// Settings under `retention.rules[].keep`. At least one is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepSettings {
    /// `newest` (number): keeps this many of the most recently pushed images.
    pub newest: Option<usize>,
    /// `pushedwithin` (duration): keeps tags that were pushed within this time.
    pub pushed_within: Option<Duration>,
    /// `pulledwithin` (duration): keeps tags whose image was pulled or pushed within this time.
    pub pulled_within: Option<Duration>,
    /// `always` (boolean): keeps all tags of the rule. Default: false.
    pub always: bool,
}

const CRITERIA: [&str; 4] = ["newest", "pushedwithin", "pulledwithin", "always"];

impl RetentionSettings {
    /// `undo` where it is not set.
    pub const DEFAULT_UNDO: Duration = UNDO;

    /// `None` without the key.
    pub(crate) fn read(reader: &mut SettingReader<'_>, history: &HistorySettings) -> Option<Self> {
        if reader.is_blank("retention") {
            return None;
        }
        let retention = &mut reader.below("retention");
        let interval = retention.period_or("interval", INTERVAL);
        let undo = retention.period_or("undo", history.undo.unwrap_or(UNDO));
        let in_use = retention.period_or("inuse", IN_USE);
        let rules = retention.each("rules", |rule| Some(RetentionRule::read(rule, in_use)));
        if !retention.is_set("rules") {
            retention.missing("rules", "write at least one, or remove retention");
        }
        Some(Self {
            interval: Some(interval).filter(|interval| !interval.is_zero()),
            undo,
            in_use,
            ignore_pulls: texts(retention, "ignorepulls", scalar::text),
            rules,
        })
    }

    /// The settings that replace a doubtful section. This removes no tag, and protects images in use from the garbage collection in
    /// every repository that the section may have meant.
    pub(crate) fn keeping_all(doubtful: Option<Self>) -> Self {
        let (undo, in_use) = doubtful.map_or((UNDO, IN_USE), |it| (it.undo, it.in_use));
        let rule = RetentionRule {
            repositories: vec!["**".to_owned()],
            tags: vec!["*".to_owned()],
            keep: KeepSettings {
                always: true,
                ..KeepSettings::default()
            },
            ..RetentionRule::default()
        };
        Self {
            interval: None,
            undo: undo.max(UNDO),
            in_use: in_use.max(IN_USE),
            ignore_pulls: Vec::new(),
            rules: vec![rule],
        }
    }
}

impl RetentionRule {
    fn read(rule: &mut SettingReader<'_>, longest_in_use: Duration) -> Self {
        let repositories = patterns::repositories(rule);
        let tags = patterns::tags(rule);

        // The storage records only `retention.inuse`, so a process without this rule would end a longer period too early.
        let in_use = rule.period("inuse", long_period);
        if in_use > Some(longest_in_use) {
            let reason = "is longer than retention.inuse, which a rule can only shorten; raise retention.inuse";
            rule.mistake("inuse", reason);
        }

        Self {
            except: patterns::except(rule, &tags),
            except_repositories: patterns::except_repositories(rule, &repositories),
            repositories,
            tags,
            in_use,
            keep: KeepSettings::read(&mut rule.below("keep")),
            remove_untagged: rule.flag("removeuntagged"),
        }
    }
}

impl KeepSettings {
    /// No criterion has a default: without it, the rule would keep less.
    fn read(keep: &mut SettingReader<'_>) -> Self {
        let entries = keep.entries("");
        for (name, _) in entries {
            if !CRITERIA.contains(&name.as_str()) {
                let reason =
                    "is not a criterion; write newest, pushedwithin, pulledwithin or always";
                keep.mistake(name, reason);
            }
        }
        let read = Self {
            newest: keep.read("newest", scalar::positive),
            pushed_within: keep.period("pushedwithin", scalar::positive_duration),
            pulled_within: keep.period("pulledwithin", scalar::positive_duration),
            always: keep.flag("always"),
        };
        if !keep.is_set("") {
            keep.missing("", "write newest, pushedwithin, pulledwithin or always");
        } else if read == Self::default() && entries.iter().all(|(name, _)| name == "always") {
            keep.mistake(
                "",
                "keeps nothing; write newest, pushedwithin, pulledwithin, or always: true",
            );
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, LoadedConfig};

    fn load(retention: &str) -> Result<Option<RetentionSettings>, String> {
        let text = format!("version: 0.1\nstorage: inmemory\nretention: {retention}\n");
        let loaded = Config::load(&text, []).and_then(LoadedConfig::without_suspects);
        let loaded = loaded.map_err(|mistakes| mistakes.to_string())?;
        assert_eq!(loaded.warnings, []);
        Ok(loaded.config.retention)
    }

    fn keep(keep: &str) -> Result<KeepSettings, String> {
        let loaded = load(&format!(
            "{{rules: [{{repositories: [a], tags: [v*], keep: {keep}}}]}}"
        ));
        Ok(loaded?.unwrap().rules[0].keep)
    }

    #[test]
    fn undo_defaults_to_that_of_the_history() {
        let rules = "rules: [{repositories: [a], tags: [v*], keep: {newest: 1}}]";
        for (own, hours) in [("", 168), ("undo: 1h,", 1)] {
            let loaded = load(&format!("{{{own} {rules}}}\nhistory: {{undo: 7d}}"));
            assert_eq!(loaded.unwrap().unwrap().undo, Duration::from_hours(hours));
        }
    }

    #[test]
    fn minutes_that_may_be_meant_as_months_are_doubtful() {
        for (period, criteria) in [
            ("", "pushedwithin: 6m"),
            ("", "pulledwithin: 6m"),
            ("inuse: 6m,", "newest: 1"),
            ("undo: 6m,", "newest: 1"),
        ] {
            let rule = format!("{{repositories: [a], tags: [v*], keep: {{{criteria}}}}}");
            let mistakes = load(&format!("{{{period} rules: [{rule}]}}")).unwrap_err();
            assert!(mistakes.contains("write 180d"), "{mistakes}");
        }

        for (text, minutes) in [("6min", 6), ("90m", 90), ("1h6m", 66)] {
            let read = keep(&format!("{{pushedwithin: {text}}}")).unwrap();
            assert_eq!(read.pushed_within, Some(Duration::from_mins(minutes)));
        }
    }

    #[test]
    fn nothing_is_removed_by_default() {
        assert_eq!(load(""), Ok(None));
        let mistakes = load("{interval: 1h}").unwrap_err();
        assert!(
            mistakes.contains("retention.rules (line 3): is missing"),
            "{mistakes}"
        );
    }

    #[test]
    fn rules_have_patterns_and_criteria() {
        let rule = "{repositories: [team/**], tags: [v*], keep: {newest: 20, pushedwithin: 720h}}";
        let loaded = load(&format!("{{undo: 24h, rules: [{rule}]}}")).unwrap();
        let expected = RetentionSettings {
            interval: Some(INTERVAL),
            undo: Duration::from_hours(24),
            in_use: IN_USE,
            ignore_pulls: Vec::new(),
            rules: vec![RetentionRule {
                repositories: vec!["team/**".to_owned()],
                tags: vec!["v*".to_owned()],
                keep: KeepSettings {
                    newest: Some(20),
                    pushed_within: Some(Duration::from_hours(720)),
                    pulled_within: None,
                    always: false,
                },
                ..RetentionRule::default()
            }],
        };
        assert_eq!(loaded, Some(expected));
        let loaded = load(&format!("{{interval: 0, rules: {rule}}}")).unwrap();
        assert_eq!(loaded.unwrap().interval, None);
        assert!(keep("{always: true}").unwrap().always);
    }

    #[test]
    fn an_exception_or_a_period_that_cannot_work_is_a_mistake() {
        for (setting, expected) in [
            ("except: ['*/cache']", "exceptrepositories"),
            ("except: ['*']", "excepts all tags"),
            ("exceptrepositories: ['**']", "excepts all repositories"),
            ("inuse: 90d", "raise retention.inuse"),
        ] {
            let rule =
                format!("{{repositories: [a/**], tags: [v*], keep: {{newest: 1}}, {setting}}}");
            let mistakes = load(&format!("{{rules: [{rule}]}}")).unwrap_err();
            assert!(mistakes.contains(expected), "{setting}: {mistakes}");
        }
    }

    #[test]
    fn a_criterion_that_would_keep_less_than_meant_is_a_mistake() {
        for (criteria, expected) in [
            ("~", "keep (line 3): is missing"),
            ("{}", "keep (line 3): is missing"),
            ("{always: false}", "keeps nothing"),
            ("{newest: 0}", "keep.newest"),
            ("{newest: 5, pushedwithin: 720}", "keep.pushedwithin"),
            ("{newest: 5, pushedwithn: 720h}", "is not a criterion"),
            ("{newest: 5, pulledwithin: 720}", "keep.pulledwithin"),
        ] {
            let mistakes = keep(criteria).unwrap_err();
            assert!(mistakes.contains(expected), "{criteria}: {mistakes}");
        }
    }
}
