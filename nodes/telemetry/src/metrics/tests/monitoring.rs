//! The shipped alerts and dashboard use metrics and labels that exist.

use std::collections::BTreeSet;

use super::*;

/// Labels that Prometheus adds.
const SCRAPED: [&str; 3] = ["instance", "job", "namespace"];

/// Each metric in the text with its matchers, as in `name{label="value"}`.
fn selectors(text: &str) -> Vec<(&str, &str)> {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find(is_word) {
        let (_, word) = rest.split_at(start);
        let end = word.find(|character| !is_word(character));
        let (word, after) = word.split_at(end.unwrap_or(word.len()));
        rest = after;
        let prefixes = ["registry_", "roadstead_", "process_"];
        if prefixes.iter().any(|prefix| word.starts_with(prefix)) {
            let matchers = after.strip_prefix('{');
            let matchers = matchers.and_then(|matchers| matchers.split_once('}'));
            found.push((word, matchers.map_or("", |(matchers, _)| matchers)));
        }
    }
    found
}

#[test]
fn alerts_and_dashboard_use_existing_metrics_and_labels() {
    let exported = exported();
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/helm/monitoring/");
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(format!("{directory}{file}")).expect(file);
        let text = text.replace("\\\"", "\"");
        let selectors = selectors(&text);
        assert!(selectors.len() > 15, "{file}: {selectors:?}");
        for (metric, matchers) in selectors {
            let samples = exported.iter().flat_map(|one| one.samples.keys());
            let labels: BTreeSet<&str> = samples
                .filter(|(name, _)| name == metric)
                .flat_map(|(_, labels)| labels.keys().map(String::as_str))
                .chain(SCRAPED)
                .collect();
            let exists = exported
                .iter()
                .any(|one| one.samples.keys().any(|(name, _)| name == metric));
            assert!(exists, "{file}: {metric} does not exist");
            for matcher in matchers.split(',').filter(|matcher| !matcher.is_empty()) {
                let label = matcher.trim().split(['=', '!']).next().unwrap_or_default();
                assert!(labels.contains(label), "{file}: {metric} has no {label}");
            }
        }
    }
}
