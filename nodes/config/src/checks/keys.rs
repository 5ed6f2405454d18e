//! Finds the unknown, repeated and empty keys that concern a section which removes content: in the section, and where a
//! wrong indentation or spelling has put them.

use super::{access, protections};
use crate::findings::Findings;
use crate::mistake::{Mistake, ValueOrigin};
use crate::node::{ConfigNode, NodeValue, RepeatedKey};
use crate::schema;
use crate::suspect::{StrictSection, is_within};

/// Switches that other registries have.
const SWITCHES: [&str; 2] = ["dryrun", "enabled"];

const UNKNOWN: &str = "is not a setting; correct its spelling or indentation, or remove it";
const EMPTY: &str = "is empty; write a value, or remove it";

impl StrictSection {
    /// The key of the map that has the section, and its name there.
    fn parent_and_name(self) -> (&'static str, &'static str) {
        let key = self.key();
        key.rsplit_once('.').unwrap_or(("", key))
    }

    /// Whether an unknown name below `parent` was meant as this section. `nearest` is the known name nearest to it.
    fn is_misspelt(self, parent: &str, name: &str, nearest: Option<&str>) -> bool {
        let stems: &[&str] = match self {
            Self::Retention => &["reten"],
            Self::Immutable => &["immut"],
            Self::Gc => &["garbage"],
            Self::History => &["histor"],
            Self::UploadPurging => &["upload", "purg"],
            Self::Proxy
            | Self::Mirrors
            | Self::Auth
            | Self::Access
            | Self::Secret
            | Self::Protection(_) => &[],
        };
        let (own_parent, own_name) = self.parent_and_name();
        let name = name.to_lowercase();
        parent == own_parent
            && (nearest == Some(own_name) || stems.iter().any(|stem| name.contains(stem)))
    }

    /// Whether a map or list of this name is meant as this section at any indentation. Not for `proxy`, a common word.
    fn is_named(self, name: &str) -> bool {
        self != Self::Proxy && name == self.parent_and_name().1
            || self == Self::UploadPurging && name == "maintenance"
    }

    /// Whether an unknown name below `parent` is a key of this section with a wrong indentation. In a map that contains the
    /// section, each of its keys counts; in other maps, only names that no other section has.
    fn is_misplaced_key(self, parent: &str, name: &str) -> bool {
        let distinct: &[&str] = match self {
            Self::Retention => &["undo", "inuse", "ignorepulls", "keep"],
            Self::Gc => &["grace", "untagged"],
            Self::History => &["undo"],
            Self::Proxy | Self::Mirrors => &["pinned", "remoteurl"],
            Self::Immutable
            | Self::UploadPurging
            | Self::Auth
            | Self::Access
            | Self::Secret
            | Self::Protection(_) => &[],
        };
        let is_above = parent.is_empty() || is_within(self.key(), parent);
        distinct.contains(&name)
            || is_above && (SWITCHES.contains(&name) || schema::has_name(self.key(), name))
    }
}

/// Looks at a key of the file that the format does not have. `key` is its path, which ends with `name`.
pub(crate) fn unknown_key(
    root: &ConfigNode,
    (key, name, value): (&str, &str, &ConfigNode),
    nearest: Option<&str>,
    findings: &mut Findings,
) {
    if findings.anchor_holders.contains(key) {
        return;
    }
    access::unknown_key((key, name, value), findings);
    let parent = key.strip_suffix(name).unwrap_or_default();
    let parent = parent.trim_end_matches('.');
    let is_section = matches!(value.kind, NodeValue::Map(_) | NodeValue::Seq(_));
    for section in StrictSection::DELETING {
        let is_present = root.at(section.key()).is_some();
        let is_misspelt = (is_section || is_present) && section.is_misspelt(parent, name, nearest);
        let (reason, meant) = if is_section && section.is_named(name) {
            let above = section.key().split(name).next().unwrap_or_default();
            let reason = format!("is misplaced; indent it so that its path is {above}{name}");
            (reason, None)
        } else if is_within(key, section.key()) || is_misspelt {
            (remedy(section, name).to_owned(), nearest)
        } else if is_present && section.is_misplaced_key(parent, name) {
            let reason =
                "is not a setting at this level; indent it below its section, or remove it";
            (reason.to_owned(), None)
        } else {
            continue;
        };
        let mistake = Mistake::new(key, value.origin.clone(), reason);
        let mistake = mistake.suggest(meant.map(str::to_owned));
        findings.suspects.push((section, mistake));
    }
}

/// The remedy for an unknown name in a section.
fn remedy(section: StrictSection, name: &str) -> &'static str {
    let is_switch = SWITCHES.contains(&name.to_lowercase().as_str());
    match section {
        StrictSection::Retention if is_switch => {
            "is not a setting; write interval: 0 for no scheduled runs, and use `roadstead retention preview` as a dry run"
        }
        StrictSection::Gc if is_switch => {
            "is not a setting; write interval: 0 for no scheduled collections, and use `roadstead garbage-collect --dry-run`"
        }
        StrictSection::Immutable if name.starts_with("excl") => "is not a setting; write except",
        StrictSection::Retention if name.starts_with("exc") => {
            "is not a setting; keep tags by another rule with keep: {always: true}"
        }
        StrictSection::Retention if schema::has_name("retention.rules[0].keep", name) => {
            "is not a setting at this level; indent it below the keep of a rule"
        }
        _ => UNKNOWN,
    }
}

/// Looks at a variable that names no key. `parts` are those of its name, of which the one `at` is the first unknown.
pub(crate) fn unknown_variable(
    variable: &str,
    (parts, at): (&[String], usize),
    (nearest, meant): (Option<&str>, Option<&str>),
    findings: &mut Findings,
) {
    let (known, unknown) = parts.split_at(at);
    let has = |name: &str| unknown.iter().any(|part| part == name);
    // Kubernetes sets these for each service, such as `registry-proxy-cache`.
    if has("port") || has("service") {
        return;
    }
    access::unknown_variable(variable, parts, findings);
    let (key, parent) = (parts.join("."), known.join("."));
    for section in StrictSection::DELETING {
        // Other programs have variables such as `REGISTRY_MIRROR_USERNAME`.
        let least = if section == StrictSection::Mirrors {
            3
        } else {
            2
        };
        let is_misspelt = matches!(unknown, [name, .., last] if unknown.len() >= least
            && section.is_misspelt(&parent, name, nearest)
            && schema::has_name(section.key(), last));
        let is_misplaced =
            section == StrictSection::UploadPurging && has(section.parent_and_name().1);
        if is_within(&key, section.key()) || is_misspelt || is_misplaced {
            let reason = match unknown.first().map(|name| remedy(section, name)) {
                Some(UNKNOWN) | None => "is not a setting; correct or remove the variable",
                Some(remedy) => remedy,
            };
            let origin = ValueOrigin::Variable(variable.to_owned());
            let mistake = Mistake::new(&key, origin, reason).suggest(meant.map(str::to_owned));
            findings.suspects.push((section, mistake));
        }
    }
}

/// Looks at a key that a map has twice. `key` is its path.
pub(crate) fn repeated_key(key: &str, repeated: &RepeatedKey, findings: &mut Findings) {
    protections::written(key, &repeated.earlier, findings);
    access::repeated_key(key, repeated, findings);
    for section in StrictSection::DELETING {
        // A second `storage` replaces all that the first one had.
        let below = section.key().strip_prefix(key);
        let below = below.and_then(|below| below.strip_prefix('.'));
        let dropped = below.and_then(|it| repeated.earlier.at(it));
        if is_within(key, section.key()) || dropped.is_some() {
            let first = match repeated.earlier.origin {
                ValueOrigin::Line(line) => format!(" (first on line {line})"),
                ValueOrigin::BuiltIn | ValueOrigin::Variable(_) => String::new(),
            };
            let remedy = if key.contains("].") {
                "write it once, or begin the next item of the list with a dash"
            } else {
                "write it once"
            };
            let reason = format!("is repeated{first}; {remedy}");
            let mistake = Mistake::new(key, repeated.origin.clone(), reason);
            findings.suspects.push((section, mistake));
        }
    }
}

/// Looks at the lines from a second document on, which are not read.
pub(crate) fn ignored_sections(text: &str, from: usize, findings: &mut Findings) {
    for (number, line) in (1..).zip(text.lines()).skip(from.saturating_sub(1)) {
        access::ignored_line(line, number, findings);
        let name = line.split_once(':').map(|(name, _)| name.trim());
        let mut sections = StrictSection::DELETING.into_iter();
        if let Some(section) = sections.find(|it| Some(it.parent_and_name().1) == name) {
            let reason = "is in a second document, which is not read; remove the --- above it";
            let mistake = Mistake::new(section.key(), ValueOrigin::Line(number), reason);
            findings.suspects.push((section, mistake));
        }
    }
}

/// Looks for keys without a value, as an unset variable of a template leaves them. An empty section counts as absent.
pub(crate) fn empty_keys(root: &ConfigNode, findings: &mut Findings) {
    for section in StrictSection::DELETING {
        // Templates write `proxy` with empty values where no cache is wanted.
        if let Some(node) = root
            .at(section.key())
            .filter(|it| section != StrictSection::Proxy || it.is_set())
        {
            empty_below(section, section.key(), node, findings);
        }
    }
}

fn empty_below(section: StrictSection, key: &str, node: &ConfigNode, findings: &mut Findings) {
    let entries = node.entries().iter();
    let entries = entries.map(|(name, value)| (format!("{key}.{name}"), value));
    let items = node.items().iter().enumerate();
    let items = items.map(|(index, item)| (format!("{key}[{index}]"), item));
    for (key, value) in entries.chain(items) {
        // Mirrors without settings and empty logins are common, and remove no more than was meant.
        let name = key.rsplit('.').next().and_then(|it| it.split('[').next());
        let matters = !matches!(section, StrictSection::Proxy | StrictSection::Mirrors)
            || matches!(name, Some("ttl" | "maxsize" | "pinned"));
        // These name images to keep, and their default keeps none.
        let protects = key.contains("].keep.") || key.ends_with(']') || name == Some("deletable");
        if matters && value.is_blank() && !protects {
            findings.warning(&key, &value.origin, "is empty; the default is used");
        } else if matters && value.is_blank() {
            let mistake = Mistake::new(&key, value.origin.clone(), EMPTY);
            findings.suspects.push((section, mistake));
        }
        empty_below(section, &key, value, findings);
    }
}
