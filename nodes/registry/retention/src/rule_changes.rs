//! Finds the repositories whose rules have changed since the last run. Only these get a pause.

use std::collections::BTreeSet;

use roadstead_config::{ImmutableRule, RetentionSettings, as_expressions};
use roadstead_oci::{Algorithm, Digest, GlobKind, Globs, Name};
use serde::{Deserialize, Serialize};

use crate::identity::{immutable_identity, rule_identity};

/// A rule of retention or of immutable tags, as the state of the runs remembers it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleRecord {
    repositories: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    except: Vec<String>,
    /// A hash of the rest. So a repository that joins a rule changes nothing for the others.
    effect: String,
}

impl RuleRecord {
    pub(crate) fn all(settings: &RetentionSettings, immutable: &[ImmutableRule]) -> Vec<Self> {
        let mut records = Vec::new();
        for mut rule in settings.rules.iter().cloned() {
            records.push(Self {
                repositories: std::mem::take(&mut rule.repositories),
                except: std::mem::take(&mut rule.except_repositories),
                effect: hash(&rule_identity(&rule)),
            });
        }
        for mut rule in immutable.iter().cloned() {
            records.push(Self {
                repositories: std::mem::take(&mut rule.repositories),
                except: Vec::new(),
                effect: hash(&immutable_identity(&rule)),
            });
        }
        records
    }
}

fn hash(identity: &serde_json::Value) -> String {
    let digest = Digest::of(Algorithm::Sha256, identity.to_string().as_bytes());
    format!("{:.32}", digest.hex())
}

#[derive(Debug)]
pub(crate) struct RuleChanges {
    before: Vec<CompiledRecord>,
    now: Vec<CompiledRecord>,
}

#[derive(Debug)]
struct CompiledRecord {
    written: Globs,
    /// A rule also keeps tags in the repositories that its patterns match as regular expressions.
    widened: Globs,
    except: Globs,
    effect: String,
}

impl RuleChanges {
    /// Without records of `before`, each repository that has rules counts as changed.
    pub(crate) fn between(before: &[RuleRecord], now: &[RuleRecord]) -> Self {
        let globs = |patterns: &[String]| Globs::new(GlobKind::Repository, patterns);
        let compile = |record: &RuleRecord| CompiledRecord {
            written: globs(&record.repositories),
            widened: globs(&as_expressions(&record.repositories)),
            except: globs(&record.except),
            effect: record.effect.clone(),
        };
        Self {
            before: before.iter().map(compile).collect(),
            now: now.iter().map(compile).collect(),
        }
    }

    pub(crate) fn affect(&self, name: &Name) -> bool {
        effects_in(&self.before, name) != effects_in(&self.now, name)
    }
}

/// Each effect, and whether its rule names the repository as it is written.
fn effects_in<'a>(records: &'a [CompiledRecord], name: &Name) -> BTreeSet<(&'a str, bool)> {
    let name = name.as_str();
    let matching = records
        .iter()
        .filter(|record| record.widened.matches(name) && !record.except.matches(name));
    matching
        .map(|record| (record.effect.as_str(), record.written.matches(name)))
        .collect()
}

#[cfg(test)]
mod tests {
    use roadstead_config::Config;

    use super::*;

    fn records(sections: &str) -> Vec<RuleRecord> {
        let text = format!("version: 0.1\nstorage: inmemory\n{sections}\n");
        let config = Config::load(&text, []).unwrap().config;
        RuleRecord::all(&config.retention.unwrap(), &config.immutable)
    }

    #[test]
    fn a_change_affects_only_the_repositories_of_its_rule() {
        let rule = |repositories: &str, more: &str| {
            format!("{{repositories: [{repositories}], tags: ['*'], keep: {{newest: 3}}, {more}}}")
        };
        let retention = |rules: &[String]| format!("retention: {{rules: [{}]}}", rules.join(", "));
        let both = rule("a/**, b/**", "");
        let before = records(&retention(std::slice::from_ref(&both)));

        for (changed, expected) in [
            (retention(&[rule("b/**", ""), rule("a/**", "")]), ""),
            (retention(&[rule("a/**, b/**, c/**", "")]), "c/app"),
            (
                retention(&[rule("a/**, b/**", "except: [v1]")]),
                "a/app b/app",
            ),
            (
                retention(&[rule("a/**, b/**", "exceptrepositories: [b/*]")]),
                "b/app",
            ),
            (
                retention(&[both.clone(), rule("a/*", "removeuntagged: true")]),
                "a/app",
            ),
            (
                retention(&[both]) + "\nimmutable: [{repositories: [b/**], tags: [v*]}]",
                "b/app",
            ),
        ] {
            let changes = RuleChanges::between(&before, &records(&changed));
            let affected = ["a/app", "b/app", "c/app"].into_iter();
            let affected = affected.filter(|name| changes.affect(&name.parse().unwrap()));
            assert_eq!(
                affected.collect::<Vec<_>>().join(" "),
                expected,
                "{changed}"
            );
        }
    }
}
