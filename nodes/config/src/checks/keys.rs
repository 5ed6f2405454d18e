//! Finds unknown, repeated and empty keys in the sections that delete content. It also finds keys that were meant for such
//! a section, but are outside it because of a wrong indentation or spelling.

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
    /// The path of the map that contains the section. Empty at the top level.
    fn parent_key(self) -> &'static str {
        self.key().rsplit_once('.').map_or("", |(parent, _)| parent)
    }

    /// The last component of the section's path.
    fn own_name(self) -> &'static str {
        let key = self.key();
        key.rsplit_once('.').map_or(key, |(_, name)| name)
    }

    /// Whether an unknown name below `parent` was meant as this section. `nearest` is the known name nearest to it.
    fn is_misspelt(self, parent: &str, name: &str, nearest: Option<&str>) -> bool {
        let stems: &[&str] = match self {
            Self::Retention => &["reten"],
            Self::Immutable => &["immut"],
            Self::Gc => &["garbage"],
            Self::History => &["histor"],
            Self::UploadPurging => &["upload", "purg"],
            Self::Proxy | Self::Mirrors | Self::Auth | Self::Secret | Self::Protection(_) => &[],
        };

        let name = name.to_lowercase();
        let is_similar =
            nearest == Some(self.own_name()) || stems.iter().any(|stem| name.contains(stem));
        parent == self.parent_key() && is_similar
    }

    /// Whether a map or list of this name is meant as this section, wherever it is in the file.
    fn is_named(self, name: &str) -> bool {
        match self {
            // `proxy` is a common word, and may mean something else in another place.
            Self::Proxy => false,
            Self::UploadPurging => name == self.own_name() || name == "maintenance",
            _ => name == self.own_name(),
        }
    }

    /// Whether an unknown name below `parent` is a key of this section with a wrong indentation. In a map that contains the
    /// section, each of its keys counts; in other maps, only names that no other section has.
    fn is_misplaced_key(self, parent: &str, name: &str) -> bool {
        let distinctive_names: &[&str] = match self {
            Self::Retention => &["undo", "inuse", "ignorepulls", "keep"],
            Self::Gc => &["grace", "untagged"],
            Self::History => &["undo"],
            Self::Proxy | Self::Mirrors => &["pinned", "remoteurl"],
            Self::Immutable
            | Self::UploadPurging
            | Self::Auth
            | Self::Secret
            | Self::Protection(_) => &[],
        };

        if distinctive_names.contains(&name) {
            return true;
        }

        let contains_section = parent.is_empty() || is_within(self.key(), parent);
        contains_section && (SWITCHES.contains(&name) || schema::has_name(self.key(), name))
    }
}

/// Reports an unknown key of the file to each section that it may be meant for. `key` is its path, which ends with `name`.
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

        let mistake = if is_section && section.is_named(name) {
            let above = section.key().split(name).next().unwrap_or_default();
            let reason = format!("is misplaced; indent it so that its path is {above}{name}");
            Mistake::new(key, value.origin.clone(), reason)
        } else if is_within(key, section.key()) || is_misspelt {
            Mistake::new(key, value.origin.clone(), remedy(section, name))
                .suggest(nearest.map(str::to_owned))
        } else if is_present && section.is_misplaced_key(parent, name) {
            let reason =
                "is not a setting at this level; indent it below its section, or remove it";
            Mistake::new(key, value.origin.clone(), reason)
        } else {
            continue;
        };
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

/// Reports an environment variable that names no setting to each section that it may be meant for. `parts` are the words
/// of its name, and `first_unknown` is an index into them.
pub(crate) fn unknown_variable(
    variable: &str,
    (parts, first_unknown): (&[String], usize),
    (nearest, meant): (Option<&str>, Option<&str>),
    findings: &mut Findings,
) {
    let (known, unknown) = parts.split_at(first_unknown);
    let has_unknown_part = |name: &str| unknown.iter().any(|part| part == name);
    // Kubernetes sets `…_PORT` and `…_SERVICE_HOST` for each service, also for one named `registry-proxy-cache`.
    if has_unknown_part("port") || has_unknown_part("service") {
        return;
    }
    access::unknown_variable(variable, parts, findings);

    let key = parts.join(".");
    let parent = known.join(".");
    for section in StrictSection::DELETING {
        // Other programs use variables such as `REGISTRY_MIRROR_USERNAME`, which must not count as a misspelt `mirrors`.
        let min_parts = if section == StrictSection::Mirrors {
            3
        } else {
            2
        };
        let is_misspelt = match unknown {
            [first, .., last] if unknown.len() >= min_parts => {
                section.is_misspelt(&parent, first, nearest)
                    && schema::has_name(section.key(), last)
            }
            _ => false,
        };
        let is_misplaced =
            section == StrictSection::UploadPurging && has_unknown_part(section.own_name());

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

/// Reports a key that a map has twice to each section that it affects. `key` is its path.
pub(crate) fn repeated_key(key: &str, repeated: &RepeatedKey, findings: &mut Findings) {
    protections::written(key, &repeated.earlier, findings);
    access::repeated_key(key, repeated, findings);

    for section in StrictSection::DELETING {
        // A repeated key above the section counts too: a second `storage` drops all sections inside the first one.
        let rest = section.key().strip_prefix(key);
        let path_below_key = rest.and_then(|rest| rest.strip_prefix('.'));
        let dropped = path_below_key.and_then(|path| repeated.earlier.at(path));

        if is_within(key, section.key()) || dropped.is_some() {
            let first = match repeated.earlier.origin {
                ValueOrigin::Line(line) => format!(" (first on line {line})"),
                ValueOrigin::BuiltIn | ValueOrigin::Variable(_) => String::new(),
            };
            let is_in_list_item = key.contains("].");
            let remedy = if is_in_list_item {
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

/// Reports the sections in a second YAML document, which is not read. That document begins at line `from`.
pub(crate) fn ignored_sections(text: &str, from: usize, findings: &mut Findings) {
    for (number, line) in (1..).zip(text.lines()).skip(from.saturating_sub(1)) {
        access::ignored_line(line, number, findings);

        let name = line.split_once(':').map(|(name, _)| name.trim());
        let mut sections = StrictSection::DELETING.into_iter();
        if let Some(section) = sections.find(|section| Some(section.own_name()) == name) {
            let reason = "is in a second document, which is not read; remove the --- above it";
            let mistake = Mistake::new(section.key(), ValueOrigin::Line(number), reason);
            findings.suspects.push((section, mistake));
        }
    }
}

/// Looks for keys without a value, as an unset variable of a template leaves them. An empty section counts as absent.
pub(crate) fn empty_keys(root: &ConfigNode, findings: &mut Findings) {
    for section in StrictSection::DELETING {
        let Some(node) = root.at(section.key()) else {
            continue;
        };
        // Templates write `proxy` with empty values where no cache is wanted.
        if section == StrictSection::Proxy && !node.is_set() {
            continue;
        }

        empty_below(section, section.key(), node, findings);
    }
}

fn empty_below(section: StrictSection, key: &str, node: &ConfigNode, findings: &mut Findings) {
    let entries = node.entries().iter();
    let entries = entries.map(|(name, value)| (format!("{key}.{name}"), value));
    let items = node.items().iter().enumerate();
    let items = items.map(|(index, item)| (format!("{key}[{index}]"), item));

    for (key, value) in entries.chain(items) {
        if value.is_blank() {
            report_empty(section, &key, value, findings);
        }
        empty_below(section, &key, value, findings);
    }
}

fn report_empty(section: StrictSection, key: &str, value: &ConfigNode, findings: &mut Findings) {
    let last_component = key.rsplit('.').next();
    let name = last_component.and_then(|component| component.split('[').next());

    // Mirrors without settings and empty logins are common. Only the keys that decide what a mirror deletes are reported.
    let is_mirror = matches!(section, StrictSection::Proxy | StrictSection::Mirrors);
    if is_mirror && !matches!(name, Some("ttl" | "maxsize" | "pinned")) {
        return;
    }

    // These keys name images to keep, and their default keeps none. So a warning is not enough.
    let protects_images =
        key.contains("].keep.") || key.ends_with(']') || name == Some("deletable");
    if protects_images {
        let mistake = Mistake::new(key, value.origin.clone(), EMPTY);
        findings.suspects.push((section, mistake));
    } else {
        findings.warning(key, &value.origin, "is empty; the default is used");
    }
}
