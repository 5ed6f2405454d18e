//! The rules that shorten the time for which a pull by digest keeps an image.

use std::time::Duration;

use roadstead_config::RetentionRule;
use roadstead_oci::{Name, Tag};

use crate::patterns::ImagePatterns;

#[derive(Debug, Default)]
pub struct InUseRules(Vec<InUseRule>);

#[derive(Debug)]
struct InUseRule {
    images: ImagePatterns,
    has_all_tags: bool,
    period: Duration,
}

impl InUseRules {
    pub fn new(rules: &[RetentionRule]) -> Self {
        let shortening = rules.iter().filter_map(|rule| {
            let period = rule.in_use?;
            let is_any_tag = |pattern: &String| pattern.bytes().all(|byte| byte == b'*');
            Some(InUseRule {
                images: ImagePatterns::of_rule(rule),
                has_all_tags: rule.tags.iter().any(is_any_tag) && rule.except.is_empty(),
                period,
            })
        });
        Self(shortening.collect())
    }

    /// The period of an image that has had these tags: the longest of their rules. `None` if one of them has no such rule.
    ///
    /// An image that never had a tag, such as a platform, could belong to any. So only a rule for all tags applies to it.
    pub fn period(&self, name: &Name, former_tags: &[&Tag]) -> Option<Duration> {
        let longest = |applies: &dyn Fn(&InUseRule) -> bool| {
            let rules = self.0.iter();
            let rules = rules.filter(|rule| rule.images.has_repository(name) && applies(rule));
            rules.map(|rule| rule.period).max()
        };
        if former_tags.is_empty() {
            return longest(&|rule| rule.has_all_tags);
        }

        let mut period = Duration::ZERO;
        for tag in former_tags {
            period = period.max(longest(&|rule| rule.images.has_tag(tag))?);
        }
        Some(period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_applies_only_if_each_former_tag_has_one() {
        let rule = |repositories: &str, tags: &str, hours| RetentionRule {
            repositories: vec![repositories.to_owned()],
            tags: vec![tags.to_owned()],
            in_use: Some(Duration::from_hours(hours)),
            ..RetentionRule::default()
        };
        let rules = InUseRules::new(&[
            rule("**", "buildcache", 1),
            rule("**", "nightly", 48),
            rule("*/cache", "*", 2),
        ]);

        for (name, tags, hours) in [
            ("team/app", &["buildcache"][..], Some(1)),
            ("team/app", &["buildcache", "nightly"], Some(48)),
            ("team/app", &["buildcache", "latest"], None),
            ("team/app", &[], None),
            ("team/cache", &[], Some(2)),
        ] {
            let tags: Vec<Tag> = tags.iter().map(|tag| tag.parse().unwrap()).collect();
            let period = rules.period(&name.parse().unwrap(), &Vec::from_iter(&tags));
            assert_eq!(period, hours.map(Duration::from_hours), "{name} {tags:?}");
        }
    }
}
