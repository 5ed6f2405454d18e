//! A default that the manual gives as a value is the default.

use std::sync::LazyLock;

use regex::Regex;

use super::begins_with;
use super::comments::{SettingComment, setting_comments};
use crate::schema::environment_name;
use crate::{Config, Mistakes};

/// For each beginning of keys, the settings without which those keys have no effect. All that match a key apply.
const CONTEXTS: &str = include_str!("contexts.txt");

/// The value with which a default begins: `` `24h` ``, `true`, `100`, or a list. `` `8s` if … `` and `` `<name>` `` are none.
pub(super) fn literal(default: &str) -> Option<String> {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(`[^`<]+`(?:, `[^`]+`)*|true|false|\d+)(?:$|[,;] | \()").unwrap()
    });
    let value = VALUE.captures(default)?.get(1)?.as_str();
    let plain = value.replace('`', "");
    let is_list = value.contains("`, `");
    Some(if is_list { format!("[{plain}]") } else { plain })
}

/// The configuration with this key's context, and with this value for it.
fn load(key: &str, value: Option<&str>) -> Result<Config, Mistakes> {
    let mut text = "version: 0.1\nstorage: inmemory\n".to_owned();
    for line in CONTEXTS.lines().filter(|line| !line.starts_with('#')) {
        let (beginning, settings) = line.split_once(' ').expect(line);
        if begins_with(key, beginning) {
            text.extend([settings, "\n"]);
        }
    }
    let path = key.replace("[]", ".0").replace('*', "x");
    let path: Vec<String> = path.split('.').map(str::to_owned).collect();
    let variable = value.map(|value| (environment_name(&path), value.to_owned()));
    let mut config = Config::load(&text, variable)?.config;
    // It tells whether a key is written, not its value.
    config.omitted = crate::OmittedSettings::default();
    Ok(config)
}

/// Whether some value changes the configuration. Otherwise every value would pass for the default.
fn has_effect(setting: &SettingComment, key: &str, without: &Config) -> bool {
    let quoted = [&setting.kind, &setting.effect].map(|it| it.split('`').skip(1).step_by(2));
    let common = "true false 2 77 204 77m 77MiB 77070336 :77 /other public-read 192.0.2.0/24 https://other.example";
    let mut others = quoted.into_iter().flatten().chain(common.split(' '));
    others.any(|other| match load(key, Some(other)) {
        Ok(with) => with != *without,
        // An alternative such as `http.net: unix` needs further settings.
        Err(_refused) => setting.kind.contains(&format!("`{other}`")),
    })
}

pub(super) fn check(setting: &SettingComment, key: &str, value: &str) -> Result<(), String> {
    let without = load(key, None).map_err(|it| format!("its context is refused: {it}"))?;
    let with = load(key, Some(value)).map_err(|it| format!("{value} is refused: {it}"))?;
    if with != without {
        return Err(format!("{value} is not its default"));
    }
    if !setting.effect.contains("no effect") && !has_effect(setting, key, &without) {
        return Err("no value has an effect; add what it needs to contexts.txt".to_owned());
    }
    Ok(())
}

#[test]
fn a_setting_with_its_documented_default_changes_nothing() {
    let (mut checked, mut wrong) = (0, Vec::new());
    for setting in &setting_comments() {
        let Some(value) = literal(&setting.default) else {
            continue;
        };
        for key in &setting.keys {
            checked += 1;
            wrong.extend(
                check(setting, key, &value)
                    .map_err(|it| format!("{key}: {it}"))
                    .err(),
            );
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(checked > 150, "only {checked} defaults were recognized");
}
