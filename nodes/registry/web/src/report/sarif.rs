//! One run of a SARIF file. Its results name rules, which have the severities, and either may come first.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::json::Event;
use super::{Counts, Severity, UNKNOWN, severity};

/// Rules, and different results, of a run: about 10 MB.
const RULES: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct SarifRun {
    tool: String,
    /// A run without a list of results has failed.
    has_results: bool,
    has_failed: bool,
    /// The rule or result that is being read.
    item: Item,
    rules: Vec<Item>,
    results: HashMap<Item, usize>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
struct Item {
    /// The hash of the rule's id.
    id: Option<u64>,
    index: Option<u32>,
    /// The scanner's own word. It may differ from the score.
    named: Option<u8>,
    scored: Option<u8>,
    level: Option<u8>,
    is_no_vulnerability: bool,
}

impl SarifRun {
    pub(super) fn event(&mut self, path: &str, event: Event<'_>) {
        match (path, event) {
            ("/tool/driver/name", Event::Value(name)) => name.clone_into(&mut self.tool),
            ("/invocations/*/executionSuccessful", Event::Value("false")) => self.has_failed = true,
            ("/results", Event::Begin) => self.has_results = true,
            _ if self.rules.len() > RULES || self.results.len() > RULES => self.has_failed = true,
            ("/tool/driver/rules/*", Event::End) => self.rules.push(std::mem::take(&mut self.item)),
            ("/results/*", Event::End) => {
                *self
                    .results
                    .entry(std::mem::take(&mut self.item))
                    .or_default() += 1;
            }
            (_, Event::Value(value)) => {
                let rule = path.strip_prefix("/tool/driver/rules/*");
                if let Some(key) = rule.or_else(|| path.strip_prefix("/results/*")) {
                    self.item.set(key, value);
                }
            }
            _ => {}
        }
    }

    /// Adds the findings, and returns the name of the scanner. `None` if the run has failed, or has too many rules.
    pub(super) fn finish(self, counts: &mut Counts) -> Option<String> {
        (self.has_results && !self.has_failed).then_some(())?;
        let by_id = self.rules.iter().filter_map(|it| Some((it.id?, it)));
        let by_id: HashMap<u64, &Item> = by_id.collect();
        for (result, count) in &self.results {
            let by_index = || self.rules.get(usize::try_from(result.index?).ok()?);
            let rule = result.id.and_then(|id| by_id.get(&id).copied());
            let rule = rule.or_else(by_index).copied().unwrap_or_default();
            if !result.is_no_vulnerability && !rule.is_no_vulnerability {
                let told = result.named.or(rule.named);
                let told = told.or(result.scored).or(rule.scored);
                let told = told.or(result.level).or(rule.level);
                counts[told.map_or(UNKNOWN, Severity::from)] += count;
            }
        }
        let tool = if self.tool.is_empty() {
            "SARIF".to_owned()
        } else {
            format!("{}, SARIF", self.tool)
        };
        Some(tool)
    }
}

impl Item {
    fn set(&mut self, key: &str, value: &str) {
        let named = |name: &str| u8::try_from(severity(name)?).ok();
        match (key, value) {
            ("/id" | "/ruleId" | "/rule/id", _) => {
                let mut hasher = DefaultHasher::new();
                value.hash(&mut hasher);
                self.id = Some(hasher.finish());
            }
            ("/ruleIndex" | "/rule/index", _) => self.index = value.parse().ok(),
            ("/kind", "pass" | "notApplicable")
            | ("/properties/tags/*", "secret" | "misconfiguration" | "license") => {
                self.is_no_vulnerability = true;
            }
            ("/properties/tags/*", _) => self.named = named(value).or(self.named),
            // Grype: "CVE-2024-1 high vulnerability for zlib package".
            ("/shortDescription/text", _) => {
                let words = value.split_once(" vulnerability for ");
                let word = words.and_then(|(start, _)| start.split_once(' '));
                self.named = self.named.or_else(|| named(word?.1));
            }
            // The ranges of CVSS.
            ("/properties/security-severity", _) => {
                self.scored = named(match value.parse::<f32>().unwrap_or_default() {
                    9.0.. => "critical",
                    7.0.. => "high",
                    4.0.. => "medium",
                    0.1.. => "low",
                    _ => "unknown",
                });
            }
            ("/level" | "/defaultConfiguration/level", _) => {
                self.level = named(match value {
                    "error" => "high",
                    "warning" => "medium",
                    "note" => "low",
                    _ => "unknown",
                });
            }
            _ => {}
        }
    }
}
