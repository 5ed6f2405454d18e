//! The robots of a namespace, which its administrators manage.
//!
//! The name of such a robot begins with the namespace: `team/ci`. Access rules name robots, so a team that could choose any
//! name could take the rights that are meant for the robot of another.

use roadstead_auth::RuledNamespaces;
use roadstead_config::AccessSettings;
use roadstead_metadata_client::StoredAccessToken;
use roadstead_oci::NamePatterns;

use super::admin::NewAccessToken;

/// Whether the administrators of these repositories manage the token.
pub fn is_robot_within(token: &StoredAccessToken, administered: &NamePatterns) -> bool {
    let mut repositories = token.repositories.iter();
    token.owner.is_none()
        && is_named_within(&token.name, administered)
        && repositories.all(|pattern| administered.covers(pattern))
}

fn is_named_within(name: &str, administered: &NamePatterns) -> bool {
    name.rsplit_once('/')
        .is_some_and(|(namespace, _own)| administered.has_namespace(namespace))
}

impl NewAccessToken {
    /// Notes whether the rules name this robot, and refuses one of a namespace that they do not know.
    pub fn follow_rules(&mut self, access: Option<&AccessSettings>) -> Result<(), String> {
        let Some(access) = access.filter(|_| self.owner.is_none()) else {
            return Ok(());
        };
        self.is_named_by_rules |= access.names_robot(&self.name);

        match RuledNamespaces::of(access).missing_for(&self.name) {
            Some(namespace) if !self.actions.is_empty() => Err(format!(
                "the robot would have no rights, since no access rule is about its namespace; write one for {namespace}/**, or choose a name without a slash"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a robot that an administrator of these repositories asks for, and puts a namespace before its name if it has none.
    pub fn place_within(&mut self, administered: &NamePatterns) -> Result<(), String> {
        let own = administered.as_slice().join(", ");

        // Without repositories, the action `admin` would stand for all of them.
        let lacks_repositories = self.repositories.is_empty() && !self.actions.is_empty();
        let mut patterns = self.repositories.iter();
        if lacks_repositories || !patterns.all(|pattern| administered.covers(pattern)) {
            return Err(format!(
                "your robots need repositories within those that you administer ({own})"
            ));
        }

        if !self.name.contains('/')
            && let Some(namespace) = self.namespace_within(administered)
        {
            self.name = format!("{namespace}/{}", self.name);
        }
        if !is_named_within(&self.name, administered) {
            return Err(format!(
                "the name of your robot must begin with a namespace that you administer as a whole, as in team/ci for team/** (you administer {own})"
            ));
        }
        Ok(())
    }

    /// The widest administered namespace of the first pattern. Without patterns, the only administered one.
    fn namespace_within(&self, administered: &NamePatterns) -> Option<String> {
        let (([pattern, ..], _) | ([], [pattern])) =
            (self.repositories.as_slice(), administered.as_slice())
        else {
            return None;
        };

        let ends = pattern.match_indices('/').map(|(end, _slash)| end);
        let mut namespaces = ends.filter_map(|end| pattern.get(..end));
        let found = namespaces
            .find(|namespace| !namespace.contains('*') && administered.has_namespace(namespace));
        found.map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(name: &str, repositories: &[&str], action: Option<&str>) -> Option<String> {
        let administered = ["team/**", "tools/lint"].map(str::to_owned);
        let mut new = NewAccessToken {
            name: name.to_owned(),
            repositories: repositories.iter().map(ToString::to_string).collect(),
            actions: action.iter().map(ToString::to_string).collect(),
            ..NewAccessToken::default()
        };
        let checked = new.place_within(&administered.into_iter().collect());
        checked.ok().map(|()| new.name)
    }

    #[test]
    fn a_robot_stays_within_the_namespace_by_its_name_and_its_rights() {
        let pull = Some("pull");
        for (name, repositories, action, expected) in [
            ("ci", &["team/app/**"][..], pull, Some("team/ci")),
            ("team/ci", &["tools/lint"], pull, Some("team/ci")),
            ("team/ci", &[], None, Some("team/ci")),
            ("ci", &["tools/lint"], pull, None),
            ("other/ci", &["team/**"], pull, None),
            ("ci", &["team/**", "other/app"], pull, None),
            ("ci", &["team**"], pull, None),
            ("team/ci", &[], Some("admin"), None),
        ] {
            let found = placed(name, repositories, action);
            assert_eq!(found.as_deref(), expected, "{name} {repositories:?}");
        }
    }
}
