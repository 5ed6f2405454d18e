//! `validation`: requirements for new manifests.

use regex::Regex;

use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};

/// Settings under `validation`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValidationSettings {
    /// `disabled` (boolean): accepts manifests with missing references, and with any URLs of foreign layers. Warns
    /// unless `validation.manifests.layers` is set. Default: false.
    /// `enabled` (boolean): old name; true overrides `disabled`.
    pub disabled: bool,
    /// `manifests.layers` (`all`, `none`): layers of an image, and its configuration, that must exist. A layer that a
    /// collection is removing is always refused. Default: `all`; with `disabled`, `none`. The field is true for `none`.
    pub allows_missing_layers: bool,
    /// `manifests.urls.{allow,deny}` (lists of expressions): URLs of foreign layers. Default: none allowed.
    pub manifest_urls: ManifestUrls,
    /// `manifests.indexes.platforms` (`all`, `none`, `list`): children of an index that must exist. Default: `all`.
    pub indexes: RequiredPlatforms,
}

/// Settings under `validation.manifests.urls`: regular expressions that match anywhere in the URL.
///
/// With both lists empty no URL is allowed; with only `deny`, all others are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestUrls {
    /// A URL must match one of these, if there are any.
    pub allow: Vec<UrlPattern>,
    /// A URL must match none of these.
    pub deny: Vec<UrlPattern>,
}

/// A compiled regular expression; two are equal if their texts are.
#[derive(Clone, Debug)]
pub struct UrlPattern(Regex);

impl UrlPattern {
    /// Whether the expression matches anywhere in the URL.
    pub fn is_match(&self, url: &str) -> bool {
        self.0.is_match(url)
    }
}

impl PartialEq for UrlPattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for UrlPattern {}

/// Settings under `validation.manifests.indexes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RequiredPlatforms {
    /// All, so that no pull of the index can fail.
    #[default]
    All,
    None,
    /// `platformlist[].{architecture,os}` (texts): platforms of `list`.
    List(Vec<PlatformName>),
}

/// A platform as an index describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformName {
    /// As in `amd64`.
    pub architecture: String,
    /// As in `linux`.
    pub os: String,
}

const PLATFORM_LIST: &str = "validation.manifests.indexes.platformlist";

impl ValidationSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let enabled = reader.flag("validation.enabled");
        let disabled = reader.flag("validation.disabled") && !enabled;
        let layers = reader.choice(
            "validation.manifests.layers",
            &[("all", false), ("none", true)],
        );
        if disabled && layers.is_none() {
            let text = "also admits images with missing layers, which cannot be pulled; to refuse them as the CNCF registry \
                        does, set validation.manifests.layers: all";
            reader.warning("validation.disabled", text);
        }
        Self {
            disabled,
            allows_missing_layers: layers.unwrap_or(disabled),
            manifest_urls: ManifestUrls {
                allow: url_patterns(reader, "validation.manifests.urls.allow", disabled),
                deny: url_patterns(reader, "validation.manifests.urls.deny", disabled),
            },
            indexes: platforms(reader),
        }
    }
}

fn url_patterns(reader: &mut SettingReader<'_>, key: &str, disabled: bool) -> Vec<UrlPattern> {
    if disabled {
        reader.list_or_warn(key, "validation is disabled anyway", url_pattern)
    } else {
        reader.list(key, url_pattern)
    }
}

pub(crate) fn url_pattern(text: &str) -> Result<UrlPattern, InvalidValue> {
    let compiled = Regex::new(text).map_err(|error| {
        // The last line of the error has the cause; those before draw its position.
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default();
        let cause = cause.trim_start_matches("error: ");
        InvalidValue::new(format!("is not a regular expression: {cause}"))
    })?;
    Ok(UrlPattern(compiled))
}

fn platforms(reader: &mut SettingReader<'_>) -> RequiredPlatforms {
    let choice = |text: &str| scalar::word(text, &["all", "none", "list"]);
    let chosen = reader.read("validation.manifests.indexes.platforms", choice);
    let listed = listed(reader);
    if chosen != Some("list") && !listed.is_empty() {
        let text = "has no effect unless platforms beside it is list";
        reader.warning(PLATFORM_LIST, text);
    }
    match chosen {
        Some("list") => RequiredPlatforms::List(listed),
        Some("none") => RequiredPlatforms::None,
        _ => RequiredPlatforms::All,
    }
}

fn listed(reader: &mut SettingReader<'_>) -> Vec<PlatformName> {
    reader.each(PLATFORM_LIST, |item| {
        let (architecture, os) = (item.text("architecture"), item.text("os"));
        if architecture.is_none() || os.is_none() {
            item.mistake("", "is incomplete; write both architecture and os");
        }
        Some(PlatformName {
            architecture: architecture?,
            os: os?,
        })
    })
}

#[cfg(test)]
mod tests;
