//! The robots of a namespace, such as `team/ci`, outlast their creator but not their team: their own rights apply only while a
//! rule is about that namespace.

use roadstead_config::AccessSettings;

use super::overlap;

/// The patterns of the rules and identities, without those for every namespace.
#[derive(Debug)]
pub struct RuledNamespaces(Vec<String>);

impl RuledNamespaces {
    pub fn of(settings: &AccessSettings) -> Self {
        let of_rules = settings.rules.iter().flat_map(|rule| &rule.repositories);
        let of_identities = settings
            .identities
            .iter()
            .flat_map(|rule| &rule.repositories);

        let is_general = |pattern: &str| {
            let rest = pattern.trim_start_matches('*');
            rest.is_empty() || rest.starts_with('/')
        };
        let patterns = of_rules.chain(of_identities);
        Self(
            patterns
                .filter(|pattern| !is_general(pattern))
                .cloned()
                .collect(),
        )
    }

    /// The namespace in the name of a robot, if no rule is about it.
    pub fn missing_for<'a>(&self, robot: &'a str) -> Option<&'a str> {
        let (namespace, _own) = robot.rsplit_once('/')?;
        let all = format!("{namespace}/**");

        // The first comparison is the usual one, and much cheaper.
        let is_ruled = self.0.contains(&all) || self.0.iter().any(|pattern| overlap(pattern, &all));
        (!is_ruled).then_some(namespace)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::AccessRule;

    use super::*;

    #[test]
    fn a_rule_for_every_namespace_keeps_no_robot() {
        let patterns = ["**", "*/cache", "shop/**", "tools/lint", "lab-*/**"];
        let rule = AccessRule {
            repositories: patterns.map(str::to_owned).to_vec(),
            ..AccessRule::default()
        };
        let namespaces = RuledNamespaces::of(&AccessSettings {
            rules: vec![rule],
            ..AccessSettings::default()
        });

        for robot in ["ci", "shop/ci", "shop/web/ci", "tools/ci", "lab-1/ci"] {
            assert_eq!(namespaces.missing_for(robot), None, "{robot}");
        }
        assert_eq!(namespaces.missing_for("shops/ci"), Some("shops"));
        assert_eq!(namespaces.missing_for("tools/old/ci"), Some("tools/old"));
    }
}
