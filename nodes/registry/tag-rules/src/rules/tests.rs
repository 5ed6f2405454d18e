//! Decisions, by examples and by properties.

use std::collections::HashSet;

use proptest::prelude::*;
use roadstead_oci::Algorithm;

use super::*;

const HOUR: Duration = Duration::from_hours(1);

fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + 100_000 * HOUR
}

/// Pulls have been recorded for a hundred hours.
fn time() -> DecisionTime {
    let (now, pulls_since) = (now(), now() - 100 * HOUR);
    DecisionTime { now, pulls_since }
}

fn digest(which: u32) -> Digest {
    Digest::of(Algorithm::Sha256, &which.to_be_bytes())
}

fn image(tag: &str, which: u32, hours: u32) -> TaggedImage {
    let pushed = Some(now() - hours * HOUR);
    TaggedImage::new(tag.parse().unwrap(), digest(which), pushed)
}

fn rule(tags: &[&str], keep: KeepSettings) -> RetentionRule {
    RetentionRule {
        repositories: vec!["team/**".to_owned()],
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        keep,
        ..RetentionRule::default()
    }
}

fn newest(count: usize) -> KeepSettings {
    KeepSettings {
        newest: Some(count),
        ..KeepSettings::default()
    }
}

fn pushed_within(hours: u32) -> KeepSettings {
    KeepSettings {
        pushed_within: Some(hours * HOUR),
        ..KeepSettings::default()
    }
}

fn pulled_within(hours: u32) -> KeepSettings {
    KeepSettings {
        pulled_within: Some(hours * HOUR),
        ..KeepSettings::default()
    }
}

fn always() -> KeepSettings {
    KeepSettings {
        always: true,
        ..KeepSettings::default()
    }
}

fn decisions(rules: &[RetentionRule], images: &[TaggedImage]) -> Vec<Decision> {
    let (rules, name) = (RetentionRules::new(rules), "team/app".parse().unwrap());
    rules.decide(&name, images, time()).unwrap()
}

/// The tags that stay.
fn kept(rules: &[RetentionRule], images: &[TaggedImage]) -> Vec<String> {
    let decided = decisions(rules, images);
    let kept = images.iter().zip(decided);
    let kept = kept.filter(|(_, decision)| matches!(decision, Decision::Keep(_)));
    kept.map(|(image, _)| image.tag.to_string()).collect()
}

#[test]
fn a_repository_that_no_rule_names_is_untouched() {
    let rules = RetentionRules::new(&[rule(&["v*"], newest(1))]);
    let other = "teams/app".parse().unwrap();
    assert!(!rules.has_repository(&other));
    assert_eq!(rules.decide(&other, &[image("v1", 1, 9)], time()), None);
}

#[test]
fn a_tag_goes_if_rules_match_it_and_none_keeps_it() {
    let rules = [
        rule(&["v*"], newest(2)),
        rule(&["v*", "pr-*"], pushed_within(24)),
        rule(&["latest"], always()),
    ];
    let images = [
        image("v1", 1, 500),
        image("v2", 2, 400),
        image("v3", 3, 300),
        image("pr-7", 4, 20),
        image("pr-6", 5, 30),
        image("latest", 1, 900),
        image("test", 6, 1),
    ];
    assert_eq!(
        kept(&rules, &images),
        ["v2", "v3", "pr-7", "latest", "test"]
    );
    let reasons = decisions(&rules, &images).into_iter();
    let reasons = reasons.map(|decision| decision.reason());
    let expected = [
        "pushed 20d ago; rule 1 keeps the newest 2 (this is number 3); rule 2 keeps 1d after the push",
        "rule 1: among the newest 2",
        "rule 1: among the newest 2",
        "rule 2: pushed 20h ago, within 1d",
        "pushed 1d 6h ago; rule 2 keeps 1d after the push",
        "rule 3: always",
        "no rule matches the tag",
    ];
    assert_eq!(reasons.collect::<Vec<_>>(), expected);
}

/// `v1`, `v1.2` and `v1.2.3` are one image.
#[test]
fn tags_of_one_image_count_once() {
    let images = [
        image("v1", 2, 1),
        image("v1.2", 2, 1),
        image("v1.1", 1, 5),
        image("v1.0", 0, 9),
    ];
    assert_eq!(
        kept(&[rule(&["*"], newest(2))], &images),
        ["v1", "v1.2", "v1.1"]
    );
}

#[test]
fn signatures_stay_and_do_not_count_among_the_newest() {
    let signature = format!("sha256-{}.sig", digest(1).hex());
    let images = [
        image("v1", 1, 9),
        image(&signature, 2, 1),
        image("v0", 0, 10),
    ];
    let kept = kept(&[rule(&["*"], newest(1))], &images);
    assert_eq!(kept, ["v1", signature.as_str()]);
}

#[test]
fn a_tag_of_unknown_age_stays() {
    let mut unknown = image("v1", 1, 0);
    unknown.pushed = None;
    let images = [unknown, image("v2", 2, 1)];
    assert_eq!(kept(&[rule(&["*"], newest(1))], &images), ["v1", "v2"]);
}

#[test]
fn a_restored_tag_has_its_old_time_and_takes_no_place() {
    let mut images = [image("v1", 1, 0), image("v2", 2, 5), image("v0", 0, 20)];
    images[0].time = PushTime::Restored(now() - 9 * HOUR);
    let rules = [rule(&["*"], newest(1)), rule(&["*"], pushed_within(1))];
    assert_eq!(kept(&rules, &images), ["v2"]);
    assert_eq!(
        kept(&[rule(&["*"], newest(2))], &images),
        ["v1", "v2", "v0"]
    );
    let reason = decisions(&[rule(&["*"], newest(2))], &images)[0].reason();
    assert_eq!(reason, "rule 1: restored, and kept beside the newest 2");
    images[0].restored_until = Some(now() + HOUR);
    assert_eq!(kept(&rules, &images), ["v1", "v2"]);
}

#[test]
fn tags_of_unknown_order_stay_until_enough_are_newer() {
    let mut images = vec![image("a", 1, 9), image("b", 2, 8), image("old", 3, 20)];
    for image in &mut images[..2] {
        image.time = PushTime::Before(now() - 8 * HOUR);
    }
    let rules = [rule(&["*"], newest(1))];
    assert_eq!(kept(&rules, &images), ["a", "b", "old"]);
    images.push(image("new", 4, 1));
    assert_eq!(kept(&rules, &images), ["new"]);
}

#[test]
fn a_rule_on_pulls_keeps_pulled_and_new_images_and_waits_for_a_full_period() {
    let mut images = [
        image("a", 1, 480),
        image("b", 2, 480),
        image("c", 3, 480),
        image("d", 4, 2),
    ];
    images[0].pulled = Some(now() - 3 * HOUR);
    images[1].pulled = Some(now() - 48 * HOUR);
    let reasons = |hours| -> Vec<String> {
        let decided = decisions(&[rule(&["*"], pulled_within(hours))], &images);
        decided.iter().map(Decision::reason).collect()
    };
    let expected = [
        "rule 1: pulled 3h ago, within 1d",
        "pushed 20d ago; rule 1 keeps 1d after a pull (the last was 2d ago)",
        "pushed 20d ago; rule 1 keeps 1d after a pull (there was none)",
        "rule 1: pushed 2h ago, within 1d",
    ];
    assert_eq!(reasons(24), expected);
    assert_eq!(
        reasons(120)[2],
        "rule 1: pulls are known for only 4d 4h of 5d"
    );
}

#[test]
fn a_marked_image_keeps_its_tags_until_the_mark_ends() {
    let mut images = [image("a", 1, 9), image("b", 2, 9)];
    images[0].marked_until = Some(now() + HOUR);
    images[1].marked_until = Some(now() - HOUR);
    assert_eq!(kept(&[rule(&["*"], pushed_within(1))], &images), ["a"]);
}

fn any_images() -> impl Strategy<Value = Vec<TaggedImage>> {
    prop::collection::vec(("[ab][0-9]", 0..12_u32, 0..50_u32), 0..20).prop_map(|all| {
        let mut seen = HashSet::new();
        let all = all.into_iter();
        let all = all.filter(|(tag, ..)| seen.insert(tag.clone()));
        all.map(|(tag, which, hours)| image(&tag, which, hours))
            .collect()
    })
}

fn any_rule() -> impl Strategy<Value = RetentionRule> {
    let keep = prop_oneof![
        (1..6_usize).prop_map(newest),
        (1..50_u32).prop_map(pushed_within),
        (1..150_u32).prop_map(pulled_within),
        Just(always()),
    ];
    let tags = prop::sample::select(vec!["*", "a*", "b*", "a1"]);
    (tags, keep).prop_map(|(tags, keep)| rule(&[tags], keep))
}

fn matches(rule: &RetentionRule, tag: &str) -> bool {
    ImagePatterns::new(&rule.repositories, &rule.tags).has_tag(&tag.parse().unwrap())
}

proptest! {
    #[test]
    fn another_rule_removes_only_tags_that_it_alone_matches(
        images in any_images(),
        rules in prop::collection::vec(any_rule(), 1..4),
        another in any_rule(),
    ) {
        let before: HashSet<_> = kept(&rules, &images).into_iter().collect();
        let more = [rules.clone(), vec![another.clone()]].concat();
        let after: HashSet<_> = kept(&more, &images).into_iter().collect();
        for tag in before.difference(&after) {
            prop_assert!(matches(&another, tag));
            prop_assert!(!rules.iter().any(|rule| matches(rule, tag)));
        }
    }

    #[test]
    fn a_tag_that_no_rule_matches_stays(
        images in any_images(),
        rules in prop::collection::vec(any_rule(), 1..4),
    ) {
        let kept = kept(&rules, &images);
        for tag in images.iter().map(|image| image.tag.to_string()) {
            prop_assert!(kept.contains(&tag) || rules.iter().any(|rule| matches(rule, &tag)));
        }
    }

    #[test]
    fn the_order_of_the_tags_does_not_matter(
        images in any_images(),
        rules in prop::collection::vec(any_rule(), 1..4),
    ) {
        let mut reversed = images.clone();
        reversed.reverse();
        let mut backwards = kept(&rules, &reversed);
        backwards.reverse();
        prop_assert_eq!(kept(&rules, &images), backwards);
    }

    #[test]
    fn the_newest_images_stay(images in any_images(), count in 1..6_usize) {
        let kept = kept(&[rule(&["*"], newest(count))], &images);
        let is_kept = |image: &TaggedImage| kept.contains(&image.tag.to_string());
        let all: HashSet<_> = images.iter().map(|it| &it.digest).collect();
        let staying = images.iter().filter(|it| is_kept(it));
        let staying: HashSet<_> = staying.map(|it| &it.digest).collect();
        prop_assert!(staying.len() >= count.min(all.len()));
        let last = |digest: &Digest| {
            let same = images.iter().filter(|it| it.digest == *digest);
            same.filter_map(|it| it.pushed).max()
        };
        let oldest = staying.iter().map(|digest| last(digest)).min();
        for image in images.iter().filter(|it| !is_kept(it)) {
            prop_assert!(Some(last(&image.digest)) < oldest, "{image:?}");
        }
    }
}
