//! The access that a request needs: actions on resources, in the terms of the token specification.

use roadstead_config::AccessAction;
use roadstead_oci::Name;
use serde::Serialize;
use smallvec::SmallVec;

/// The object of an action.
#[derive(Debug, Clone, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}:{}", self.kind(), self.name())]
pub(crate) enum Resource {
    /// One repository.
    Repository(Name),
    /// The list of repositories.
    Catalog,
}

impl Resource {
    /// `repository` or `registry`.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Repository(_) => "repository",
            Self::Catalog => "registry",
        }
    }

    /// The repository's name, or `catalog`.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Repository(name) => name.as_str(),
            Self::Catalog => "catalog",
        }
    }
}

/// The access that a request needs. Even without any, its credentials must be valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct RequiredAccess(
    /// Each resource once, with its actions: at least one, sorted, without duplicates.
    SmallVec<(Resource, SmallVec<AccessAction, 4>), 1>,
);

impl RequiredAccess {
    /// Only valid credentials, as for `/v2/`.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// `GET` and `HEAD`.
    pub fn pull(name: &Name) -> Self {
        Self::repository(name, &[AccessAction::Pull])
    }

    /// `POST`, `PUT` and `PATCH`. A push needs pull access, too.
    pub fn push(name: &Name) -> Self {
        Self::repository(name, &[AccessAction::Pull, AccessAction::Push])
    }

    /// The users and the former images in a history.
    pub(crate) fn audit(name: &Name) -> Self {
        Self::repository(name, &[AccessAction::Pull, AccessAction::Audit])
    }

    /// `DELETE`.
    pub fn delete(name: &Name) -> Self {
        Self::repository(name, &[AccessAction::Delete])
    }

    /// `_catalog`.
    pub fn catalog() -> Self {
        Self(SmallVec::from([(
            Resource::Catalog,
            SmallVec::from([AccessAction::Catalog]),
        )]))
    }

    /// This access and `other`, as for a push to one repository with a mount from another.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        for (resource, actions) in other.0 {
            match self.0.iter_mut().find(|(own, _)| *own == resource) {
                Some((_, own)) => {
                    own.extend(actions);
                    own.sort_unstable();
                    own.dedup();
                }
                None => self.0.push((resource, actions)),
            }
        }
        self
    }

    /// Whether it needs no resource.
    pub fn is_nothing(&self) -> bool {
        self.0.is_empty()
    }

    /// The scope that a token needs: `repository:a:pull,push repository:b:pull`.
    pub fn scope(&self) -> String {
        let scopes = self.0.iter().map(|(resource, actions)| {
            let actions: Vec<&str> = actions.iter().map(|action| action.as_str()).collect();
            format!("{resource}:{}", actions.join(","))
        });
        scopes.collect::<Vec<_>>().join(" ")
    }

    /// The detail of an `UNAUTHORIZED` error: one entry for each action. Without entries, the CNCF registry sends `null`.
    pub fn details(&self) -> Vec<Detail> {
        self.pairs()
            .map(|(resource, action)| Detail {
                kind: resource.kind(),
                class: "",
                name: resource.name().to_owned(),
                action: action.as_str(),
            })
            .collect()
    }

    /// Each action with its resource.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&Resource, AccessAction)> {
        self.0
            .iter()
            .flat_map(|(resource, actions)| actions.iter().map(move |action| (resource, *action)))
    }

    fn repository(name: &Name, actions: &[AccessAction]) -> Self {
        Self(SmallVec::from([(
            Resource::Repository(name.clone()),
            actions.into(),
        )]))
    }
}

/// One entry of an error's detail, in the CNCF registry's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Detail {
    /// `repository` or `registry`.
    #[serde(rename = "Type")]
    pub kind: &'static str,
    /// Always empty: the registry has no classes.
    pub class: &'static str,
    /// The repository, or `catalog`.
    pub name: String,
    /// `pull`, `push`, `delete` or `*`.
    pub action: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    #[test]
    fn scopes_list_actions_in_a_fixed_order() {
        let (a, b) = (name("a/b"), name("c"));
        assert_eq!(RequiredAccess::nothing().scope(), "");
        assert_eq!(RequiredAccess::push(&a).scope(), "repository:a/b:pull,push");
        assert_eq!(RequiredAccess::catalog().scope(), "registry:catalog:*");
        assert_eq!(
            RequiredAccess::push(&a)
                .and(RequiredAccess::pull(&b))
                .scope(),
            "repository:a/b:pull,push repository:c:pull"
        );
        let all = RequiredAccess::delete(&a).and(RequiredAccess::push(&a));
        assert_eq!(all.scope(), "repository:a/b:pull,push,delete");
        assert_eq!(all.0.len(), 1);
    }

    #[test]
    fn details_have_the_cncf_registry_s_format() {
        let details = RequiredAccess::push(&name("a")).details();
        assert_eq!(
            serde_json::to_string(&details).unwrap(),
            r#"[{"Type":"repository","Class":"","Name":"a","Action":"pull"},{"Type":"repository","Class":"","Name":"a","Action":"push"}]"#
        );
        assert!(RequiredAccess::nothing().details().is_empty());
    }
}
