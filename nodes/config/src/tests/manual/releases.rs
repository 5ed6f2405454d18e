//! Settings keep the defaults of the previous release, unless `tests/golden/differences.txt` lists them. `tests/golden/defaults` has:
//!
//! | line | meaning |
//! |---|---|
//! | `gc.grace = 1h` | writing this value changes nothing |
//! | `proxy.maxsize is unset` | the setting has no default value |
//! | `http.secret exists` | it is required, or its default is no value that the manual gives |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;

use super::comments::{SettingComment, setting_comments};
use super::defaults::{check, literal};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/defaults");
const DIFFERENCES: &str = include_str!("../../../../../tests/golden/differences.txt");

/// The value that the parser takes as the default. Where the manual has a sentence, the values in that sentence are tried.
fn default_value(setting: &SettingComment, key: &str) -> Option<String> {
    if let Some(value) = literal(&setting.default) {
        return Some(value);
    }

    let quoted = setting.default.split('`').skip(1).step_by(2);
    let numbers = setting
        .default
        .split(' ')
        .filter(|word| word.parse::<u64>().is_ok());
    let mut candidates = quoted.chain(numbers).chain(["true", "false"]);
    let found = candidates.find(|value| check(setting, key, value).is_ok());
    found.map(str::to_owned)
}

fn record(settings: &[SettingComment]) -> String {
    let mut lines = BTreeSet::new();
    for setting in settings {
        let is_unset = ["", "none", "no limit", "no login", "all"]
            .contains(&setting.default.as_str())
            || setting.default.starts_with("none, so");
        for key in &setting.keys {
            lines.insert(match default_value(setting, key) {
                _ if is_unset => format!("{key} is unset\n"),
                Some(value) => format!("{key} = {value}\n"),
                None => format!("{key} exists\n"),
            });
        }
    }
    lines.into_iter().collect()
}

fn check_line(settings: &[SettingComment], line: &str) -> Result<(), String> {
    let (key, fact) = line.split_once(' ').expect(line);
    let setting = settings
        .iter()
        .find(|setting| setting.keys.iter().any(|known| known == key));
    let setting = setting.ok_or("the setting is gone")?;

    if let Some(value) = fact.strip_prefix("= ") {
        return check(setting, key, value);
    }
    match literal(&setting.default) {
        Some(value) if fact == "is unset" => Err(format!("its default is now {value}")),
        _ => Ok(()),
    }
}

/// With `ROADSTEAD_GOLDEN`, first records the defaults of this source code in that file.
#[test]
fn settings_keep_the_defaults_of_earlier_releases() {
    let settings = setting_comments();
    if let Some(path) = std::env::var_os("ROADSTEAD_GOLDEN") {
        let mut file = File::create_new(path).expect("a new file: golden files are never replaced");
        file.write_all(record(&settings).as_bytes()).unwrap();
    }

    let mut recorded = BTreeSet::new();
    for release in fs::read_dir(GOLDEN).expect(GOLDEN) {
        let text = fs::read_to_string(release.unwrap().path()).unwrap();
        recorded.extend(text.lines().map(str::to_owned));
    }
    assert!(!recorded.is_empty(), "{GOLDEN} has no release");

    let mut breaks = Vec::new();
    for difference in DIFFERENCES
        .lines()
        .filter(|line| line.starts_with("defaults | "))
    {
        let columns: Vec<&str> = difference.split(" | ").collect();
        let [_, was, now, _upgrade_step] = columns.try_into().expect("four columns");
        if !recorded.remove(was) || check_line(&settings, was).is_ok() {
            breaks.push(format!(
                "`{was}` is no difference, so remove it from differences.txt"
            ));
        }
        recorded.extend((now != "-").then(|| now.to_owned()));
    }
    for line in recorded {
        if let Err(change) = check_line(&settings, &line) {
            breaks.push(format!("`{line}` is expected, but {change}"));
        }
    }
    assert!(breaks.is_empty(), "{}", breaks.join("\n"));
}

#[test]
fn a_changed_default_and_a_removed_setting_are_found() {
    let settings = setting_comments();
    for line in ["gc.grace = 77m", "gc.grace is unset", "gc.former exists"] {
        assert!(check_line(&settings, line).is_err(), "{line}");
    }
}
