//! Permissions of a credential that allows less than its owner may do.

use std::sync::Arc;

use roadstead_config::AccessAction;
use roadstead_oci::{Name, NamePatterns};

use super::VisibleRepositories;
use crate::access::Resource;
use crate::rules::{RuleBook, Subject};

/// Allows what every client may do, what rules allow a robot, and what both the scope and the owner's rights allow.
#[derive(Debug, Clone)]
pub(crate) struct LimitedPermissions {
    /// The access rules, if there are any.
    pub(crate) rules: Option<Arc<RuleBook>>,
    pub(crate) scope: Option<Arc<RuleBook>>,
    /// The user names under which `scope` has the client's rights: for an identity token, one for each matching rule.
    pub(crate) bearers: Vec<String>,
    /// Absent for a robot, which only the scope limits.
    pub(crate) owner: Option<String>,
    /// The name under which rules can give further rights to the token of a robot.
    pub(crate) robot: Option<String>,
    /// The owner's groups at the OIDC provider.
    pub(crate) groups: Vec<String>,
}

impl LimitedPermissions {
    fn owner(&self) -> Option<Subject<'_>> {
        Some(Subject {
            name: Some(self.owner.as_deref()?),
            groups: &self.groups,
        })
    }

    /// The client to which the rules apply without a limit by the scope: the robot, or else an anonymous one.
    fn named(&self) -> Subject<'_> {
        self.robot.as_deref().into()
    }

    pub(crate) fn allows(&self, resource: &Resource, action: AccessAction) -> bool {
        let rules = |user| {
            let rules = self.rules.as_ref();
            rules.map(|rules| rules.allows(user, resource, action))
        };
        let is_by_rules = rules(self.named()).unwrap_or(false);
        // Without rules, users may do everything.
        let may_owner = || match self.owner() {
            Some(owner) => rules(owner).unwrap_or(true),
            None => true,
        };
        let is_in_scope = |scope: &Arc<RuleBook>| {
            let mut bearers = self.bearers.iter();
            bearers.any(|bearer| scope.allows(Some(bearer.as_str()).into(), resource, action))
        };
        is_by_rules || self.scope.as_ref().is_some_and(is_in_scope) && may_owner()
    }

    /// A user's token administers only while that user does, which takes a rule.
    pub(crate) fn administers(&self) -> bool {
        self.oversees() && (self.owner.is_none() || self.rules.is_some())
    }

    /// The scope has to say so explicitly. A user's token oversees only while that user does.
    pub(crate) fn oversees(&self) -> bool {
        let is_in_scope = self.scope.as_ref().is_some_and(|scope| {
            let mut bearers = self.bearers.iter();
            bearers.any(|bearer| scope.names_admin(Some(bearer.as_str()).into()))
        });
        let of_owner = self.rules.as_ref().zip(self.owner());
        let mut rules = self.rules.iter();
        rules.any(|rules| rules.names_admin(self.named()))
            || is_in_scope && of_owner.is_none_or(|(rules, owner)| rules.allows_everything(owner))
    }

    /// A user's token administers only repositories that the user does.
    pub(crate) fn administered(&self) -> NamePatterns {
        let mut patterns = Vec::new();
        if let Some(scope) = &self.scope {
            for bearer in &self.bearers {
                patterns.extend(scope.administered_by(Some(bearer.as_str()).into()));
            }
        }
        if let Some(rules) = &self.rules {
            patterns.extend(rules.administered_by(self.named()));
        }
        let own = NamePatterns::from_iter(patterns);

        match (self.owner(), &self.rules) {
            (None, _) => own,
            (Some(_), None) => NamePatterns::default(),
            (Some(owner), Some(rules)) if rules.allows_everything(owner) => own,
            (Some(owner), Some(rules)) => own.intersection(&rules.administered_by(owner).collect()),
        }
    }

    /// Whether a rule that names the robot allows to pull from this repository, or the scope and a rule that names the owner.
    pub(crate) fn allows_pull_by_name(&self, name: &Name) -> bool {
        let is_in_scope = self.scope.as_ref().is_some_and(|scope| {
            let mut bearers = self.bearers.iter();
            bearers.any(|bearer| scope.allows_pull_by_name(Some(bearer.as_str()).into(), name))
        });
        let of_owner = self.rules.as_ref().zip(self.owner());
        let mut rules = self.rules.iter();
        rules.any(|rules| rules.allows_pull_by_name(self.named(), name))
            || is_in_scope
                && of_owner.is_none_or(|(rules, owner)| rules.allows_pull_by_name(owner, name))
    }

    /// The repositories in the catalog, without those that only rules for anonymous clients show.
    pub(crate) fn shown_by_name(&self) -> VisibleRepositories {
        let of_owner = self.rules.as_ref().zip(self.owner());
        let of_robot = self.rules.as_ref().filter(|_| self.robot.is_some());
        VisibleRepositories {
            by_rules: of_robot.map(|rules| rules.shown_by_name(self.named())),
            of_owner: of_owner.map(|(rules, owner)| rules.shown_by_name(owner)),
            ..self.shown()
        }
    }

    /// The repositories in the catalog.
    pub(crate) fn shown(&self) -> VisibleRepositories {
        let shown_to = |user| Some(self.rules.as_ref()?.shown(user));
        let by_scope = self.bearers.iter().filter_map(|bearer| {
            let scope = self.scope.as_ref()?;
            Some(scope.shown(Some(bearer.as_str()).into()))
        });
        VisibleRepositories {
            all: false,
            by_rules: shown_to(self.named()),
            by_scope: by_scope.collect(),
            of_owner: self.owner().and_then(shown_to),
        }
    }
}
