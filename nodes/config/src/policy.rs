//! The sections that a running registry takes over from a changed file, all at once.

use crate::mistake::{Mistake, Mistakes, Warning};
use crate::suspect::{StrictSection, is_within};
use crate::{Config, LoadedConfig, OmittedSettings};

const STRICT: [StrictSection; 2] = [StrictSection::Retention, StrictSection::Immutable];

impl Config {
    /// The keys of the policy.
    pub const POLICY: [&str; 4] = ["access", "quotas", "immutable", "retention"];

    /// Whether both have the same section at this key of the policy.
    pub fn has_same(&self, key: &str, other: &Self) -> bool {
        match key {
            "access" => self.access == other.access && self.blocked == other.blocked,
            "quotas" => self.quotas == other.quotas,
            "immutable" => self.immutable == other.immutable,
            "retention" => self.retention == other.retention,
            _ => false,
        }
    }

    /// This configuration with the policy of another.
    ///
    /// Fails for a doubtful setting that this one does not have, and for a doubtful change of the quotas. A start goes on with
    /// these, since the registry has to serve; here a working policy exists, and stays.
    pub fn with_policy_of(&self, loaded: &LoadedConfig) -> Result<Self, Mistakes> {
        let other = &loaded.config;
        let mut mistakes = other.suspects.added_to(&self.suspects, &STRICT);
        if other.quotas != self.quotas {
            mistakes.extend(loaded.warnings.iter().filter_map(doubt_about_quotas));
        }
        if !mistakes.is_empty() {
            let warnings = Vec::new();
            return Err(Mistakes { mistakes, warnings });
        }

        Ok(Self {
            access: other.access.clone(),
            blocked: other.blocked.clone(),
            quotas: other.quotas.clone(),
            immutable: other.immutable.clone(),
            retention: other.retention.clone(),
            omitted: OmittedSettings {
                retention_undo: other.omitted.retention_undo,
                retention_in_use: other.omitted.retention_in_use,
                ..self.omitted
            },
            suspects: self.suspects.with_sections_of(&other.suspects, &STRICT),
            ..self.clone()
        })
    }
}

/// Also finds the section under a misspelt name, or inside another one.
fn doubt_about_quotas(warning: &Warning) -> Option<Mistake> {
    let (Warning::UnknownKey(mistake) | Warning::Unusable(mistake)) = warning else {
        return None;
    };

    let mut keys = std::iter::once(&mistake.key).chain(&mistake.suggestion);
    keys.any(|key| is_within(key, "quotas") || key.ends_with(".quotas"))
        .then(|| mistake.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOUND: &str = "retention: {rules: [{repositories: [a], tags: [v*], keep: {newest: 1}}]}";
    const DOUBTFUL: &str =
        "retention: {rules: [{repositories: [a], tags: [v*], keep: {newest: 1}, exept: [v1]}]}";

    fn load(sections: &str) -> LoadedConfig {
        let text = format!("version: 0.1\nstorage: inmemory\n{sections}\n");
        Config::load(&text, []).unwrap()
    }

    fn reload(running: &str, changed: &str) -> Result<Config, Mistakes> {
        load(running).config.with_policy_of(&load(changed))
    }

    #[test]
    fn only_the_policy_is_taken_over() {
        let policy = format!("{SOUND}\nquotas: [{{prefix: '*', limit: 1GB}}]");
        let changed = format!("{policy}\ngc: {{interval: 1h}}");
        assert_eq!(reload("", &changed).unwrap(), load(&policy).config);
    }

    #[test]
    fn a_new_doubt_is_refused_and_an_old_one_can_be_mended() {
        let refusal = reload(SOUND, DOUBTFUL).unwrap_err();
        assert!(refusal.to_string().contains("exept (line 3)"), "{refusal}");

        assert_eq!(reload(DOUBTFUL, DOUBTFUL).unwrap(), load(DOUBTFUL).config);
        assert_eq!(reload(DOUBTFUL, SOUND).unwrap(), load(SOUND).config);
    }

    #[test]
    fn a_slip_neither_removes_nor_tightens_the_quotas() {
        for slip in [
            "quota: [{prefix: a, limit: 1GB}]",
            "log: {quotas: [{prefix: a, limit: 1GB}]}",
            "quotas: [{prefix: a, limit: 50}]",
            "quotas: [{prefix: '**', limit: 1GB}]",
        ] {
            let reloaded = reload("quotas: [{prefix: a, limit: 1GB}]", slip);
            assert!(reloaded.is_err(), "{slip}");
        }
    }
}
