//! `quotas`: limits for the space of repositories. Roadstead's own.

use std::collections::{BTreeSet, HashSet};

use roadstead_oci::Name;

use crate::mirror::suspect_bare_size;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};

/// The section `quotas`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaRules {
    /// The quotas with a prefix of their own.
    pub listed: Vec<QuotaSettings>,
    /// The limit of each namespace that is not listed.
    pub default: Option<u64>,
}

/// An item of `quotas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaSettings {
    /// `prefix` (name): this repository and all below it; `/` for the whole registry; `'*'` for each namespace without a
    /// quota of its own. Required. `None` for `/`.
    pub prefix: Option<Name>,
    /// `limit` (size): maximum total size of their images, as in `50GB`; `0B` refuses every push. Required.
    pub limit: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum WrittenPrefix {
    Below(Option<Name>),
    EachNamespace,
}

impl QuotaRules {
    /// The [label](QuotaSettings::label) of the default.
    pub const DEFAULT_LABEL: &str = "*/";

    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let mut seen = HashSet::new();
        let written = reader.each("quotas", |quota| {
            let example = "write a namespace, as in team, '*' for each namespace, or / for all repositories together";
            let prefix = quota.required("prefix", example, written_prefix);
            let limit = quota.required("limit", "write a size, as in 50GB", scalar::size);
            suspect_bare_size(quota, "limit");
            if let Some(found) = quota.located("prefix").filter(|it| it.text == "**") {
                let reason = "is one quota for the whole registry; write / for that, or '*' for each namespace";
                quota.suspect(&found, reason);
            }
            if let Some(found) = quota.located("limit").filter(|it| it.text == "0") {
                let reason = "refuses every push; remove the quota for no limit, or write 0B";
                quota.suspect(&found, reason);
            }
            let (prefix, limit) = prefix.zip(limit)?;
            if !seen.insert(prefix.clone()) {
                quota.mistake("prefix", "has a quota already; remove one of the two");
            }
            Some((prefix, limit))
        });

        let mut rules = Self::default();
        for (prefix, limit) in written {
            match prefix {
                WrittenPrefix::Below(prefix) => rules.listed.push(QuotaSettings { prefix, limit }),
                WrittenPrefix::EachNamespace => rules.default = Some(limit),
            }
        }
        rules
    }

    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.default.is_none()
    }

    /// The quotas into which a push to this repository must fit.
    pub fn of(&self, name: &Name) -> Vec<QuotaSettings> {
        let listed = self.listed.iter().filter(|quota| quota.has(name));
        listed.cloned().chain(self.default_of(name)).collect()
    }

    /// The listed quotas, and then the default for each other namespace of these repositories.
    pub fn all<'a>(&self, names: impl Iterator<Item = &'a Name>) -> Vec<QuotaSettings> {
        let mut all = self.listed.clone();
        if self.default.is_some() {
            let namespaces: BTreeSet<Name> = names.map(Name::namespace).collect();
            all.extend(namespaces.iter().filter_map(|name| self.default_of(name)));
        }
        all
    }

    /// The prefixes below which repositories may have a quota, each before those below it.
    pub fn prefixes(&self) -> BTreeSet<Option<Name>> {
        let listed = self.listed.iter().map(|quota| quota.prefix.clone());
        listed.chain(self.default.map(|_limit| None)).collect()
    }

    fn default_of(&self, name: &Name) -> Option<QuotaSettings> {
        let limit = self.default?;
        let prefix = Some(name.namespace());
        let is_listed = self.listed.iter().any(|quota| quota.prefix == prefix);
        (!is_listed).then_some(QuotaSettings { prefix, limit })
    }
}

impl QuotaSettings {
    /// The prefix in messages and metrics: `team/`, or `/`.
    pub fn label(&self) -> String {
        format!("{}/", self.prefix.as_ref().map_or("", Name::as_str))
    }

    pub fn has(&self, name: &Name) -> bool {
        self.prefix
            .as_ref()
            .is_none_or(|prefix| name.is_within(prefix))
    }
}

/// Accepts `team/` and `team/**`, too, as the neighbouring sections write it.
fn written_prefix(text: &str) -> Result<WrittenPrefix, InvalidValue> {
    match text.strip_suffix("/**").unwrap_or(text).trim_matches('/') {
        "" | "**" => Ok(WrittenPrefix::Below(None)),
        "*" => Ok(WrittenPrefix::EachNamespace),
        name => match name.parse() {
            Ok(name) => Ok(WrittenPrefix::Below(Some(name))),
            Err(_malformed) => Err(InvalidValue::new(
                "is not a namespace; write it in lower case, without a host and without patterns, as in team or team/app, or '*' for each namespace",
            )),
        },
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn load(quotas: &str) -> Result<Vec<(String, u64)>, String> {
        let text = format!("version: 0.1\nstorage: inmemory\nquotas: {quotas}\n");
        let loaded = Config::load(&text, []).map_err(|mistakes| mistakes.to_string())?;
        let quotas = loaded.config.quotas.listed.iter();
        Ok(quotas.map(|it| (it.label(), it.limit)).collect())
    }

    #[test]
    fn a_prefix_may_be_written_like_a_path_or_a_pattern() {
        for (prefix, label) in [
            ("team", "team/"),
            ("/team/", "team/"),
            ("team/**", "team/"),
            ("/", "/"),
            ("**", "/"),
        ] {
            let loaded = load(&format!("[{{prefix: '{prefix}', limit: 1.5 kB}}]"));
            assert_eq!(loaded, Ok(vec![(label.to_owned(), 1500)]));
        }
    }

    #[test]
    fn the_default_yields_only_to_a_quota_of_the_whole_namespace() {
        let text = "version: 0.1\nstorage: inmemory\n\
            quotas: [{prefix: '*', limit: 1B}, {prefix: a, limit: 2B}, {prefix: b/ci, limit: 3B}]\n";
        let rules = Config::load(text, []).unwrap().config.quotas;
        for (name, expected) in [
            ("a/app", "a/ 2"),
            ("ab/app", "ab/ 1"),
            ("b/ci/app", "b/ci/ 3, b/ 1"),
            ("alpine", "alpine/ 1"),
        ] {
            let quotas = rules.of(&name.parse().unwrap());
            let quotas = quotas
                .iter()
                .map(|it| format!("{} {}", it.label(), it.limit));
            assert_eq!(quotas.collect::<Vec<_>>().join(", "), expected);
        }
    }

    #[test]
    fn an_unclear_quota_is_a_mistake() {
        for (text, expected) in [
            ("[{limit: 1GB}]", "quotas[0].prefix (line 3): is missing"),
            ("[{prefix: a}]", "quotas[0].limit (line 3): is missing"),
            ("[{prefix: team-*, limit: 1GB}]", "without patterns"),
            ("[{prefix: a, limit: much}]", "is not a size"),
            ("[{prefix: a, limit: 1}, {prefix: a/, limit: 2}]", "already"),
        ] {
            let mistakes = load(text).unwrap_err();
            assert!(mistakes.contains(expected), "{text}: {mistakes}");
        }
    }
}
