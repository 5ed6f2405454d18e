//! Reads the comments that describe settings. `DESIGN.md` has their form.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use crate::settings;
use crate::tests::bare_key;

/// The cells of a row of the manual.
pub(super) struct SettingComment {
    /// Complete keys, as in `notifications.endpoints[].url`.
    pub(super) keys: Vec<String>,
    pub(super) kind: String,
    /// May be empty.
    pub(super) default: String,
    pub(super) effect: String,
}

/// The first line of a description.
static BEGINNING: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^`[^` ]+` \(").unwrap());

/// A whole description. The sentences after the default are for programmers.
static DESCRIPTION: LazyLock<Regex> = LazyLock::new(|| {
    let default = r"(?:Default: (?<default>.+?)|(?<required>Required.*?))\.(?: .*)?";
    let all = format!(r"^`(?<keys>[^`]+)` \((?<kind>.+?)\): (?<effect>.+?)\.(?: {default})?$");
    Regex::new(&all).unwrap()
});

/// All descriptions: those of fields by file and line, then those in the table of keys.
pub(super) fn setting_comments() -> Vec<SettingComment> {
    let known: BTreeSet<String> = settings().iter().map(|it| bare_key(&it.key)).collect();
    let mut files = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    files.sort_by_key(|file| (file.ends_with("schema/keys.rs"), file.clone()));
    let texts = files.iter().map(|file| fs::read_to_string(file).unwrap());
    texts
        .flat_map(|source| descriptions(&source))
        .map(|(section, text)| parse(&section, &text, &known))
        .collect()
}

fn sources(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|it| sources(&it.unwrap().path()))
            .collect(),
        Err(_is_a_file) => vec![path.to_owned()],
    }
}

/// The text of each description, after the section that the last comment of a type has named.
fn descriptions(source: &str) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = Vec::new();
    let (mut section, mut is_open) = (String::new(), false);
    for line in source.lines() {
        section = section_of(line).unwrap_or(section);
        let comment = line.trim_start();
        let comment = comment.strip_prefix("//");
        let comment = comment.map(|text| text.trim_start_matches('/').trim_start());
        match (comment, found.last_mut()) {
            (Some(text), _) if BEGINNING.is_match(text) && line.starts_with(' ') => {
                found.push((section.clone(), text.to_owned()));
                is_open = true;
            }
            (Some(text), Some((_, begun))) if is_open => *begun = format!("{begun} {text}"),
            _ => is_open = false,
        }
    }
    found
}

fn section_of(line: &str) -> Option<String> {
    let (words, rest) = line.strip_prefix("/// ")?.split_once(" `")?;
    let (key, _) = rest.split_once('`')?;
    match words {
        "Settings under" => Some(format!("{key}.")),
        "An item of" => Some(format!("{key}[].")),
        "An entry of" => Some(format!("{key}.*.")),
        _ => None,
    }
}

fn parse(section: &str, text: &str, known: &BTreeSet<String>) -> SettingComment {
    let parts = DESCRIPTION.captures(text).unwrap_or_else(|| {
        panic!("not of the form \"`key` (type): effect. Default: value.\": {text}")
    });
    let complete = |name: String| {
        let mut keys = [format!("{section}{name}"), name].into_iter();
        let key = keys.find(|key| known.contains(&bare_key(key)));
        key.unwrap_or_else(|| panic!("the table of keys has no such key: {section}{text}"))
    };
    let required = parts.name("required");
    let required = required.map(|it| it.as_str().replacen('R', "r", 1));
    let default = parts.name("default").map(|it| it.as_str().to_owned());
    SettingComment {
        keys: names(&parts["keys"]).into_iter().map(complete).collect(),
        kind: parts["kind"].to_owned(),
        default: default.or(required).unwrap_or_default(),
        effect: parts["effect"].to_owned(),
    }
}

/// `a.{b,c}.d` is `a.b.d` and `a.c.d`.
fn names(pattern: &str) -> Vec<String> {
    match pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
        [before, names, after] => {
            let names = names.split(',');
            names.map(|name| format!("{before}{name}{after}")).collect()
        }
        _ => vec![pattern.to_owned()],
    }
}
