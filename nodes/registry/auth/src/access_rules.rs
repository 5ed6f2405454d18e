//! The section `access` in effect, which can be replaced while requests are authorized.

use std::sync::Arc;

use parking_lot::RwLock;
use roadstead_config::AccessSettings;
use roadstead_util::fingerprint;

use crate::rules::{RuleBook, RuleMistake};
use crate::token::IdentityRules;

/// The access rules of an [`Authenticator`](crate::Authenticator). Cheap to clone; all clones have the same rules.
#[derive(Debug, Clone)]
pub struct AccessRules(Arc<RwLock<CurrentRules>>);

#[derive(Debug, Default)]
struct CurrentRules {
    rules: Option<Arc<RuleBook>>,
    identities: Arc<IdentityRules>,
    /// Whether the users of the OIDC provider are named by addresses. A reload does not change it.
    has_addresses: bool,
    fingerprint: String,
}

impl AccessRules {
    /// Without settings, users may do everything.
    pub(crate) fn build(
        settings: Option<&AccessSettings>,
        has_addresses: bool,
    ) -> Result<Self, Vec<RuleMistake>> {
        let rules = Self(Arc::default());
        rules.0.write().has_addresses = has_addresses;
        if let Some(settings) = settings {
            rules.replace(settings)?;
        }
        Ok(rules)
    }

    /// Applies other rules to all requests from now on. Invalid ones change nothing. The known keys of issuers stay.
    pub fn replace(&self, settings: &AccessSettings) -> Result<(), Vec<RuleMistake>> {
        self.replace_after(settings, || {})
    }

    /// As [`replace`](Self::replace). Calls `first` once the rules have proved valid, and before any request gets them.
    pub fn replace_after(
        &self,
        settings: &AccessSettings,
        first: impl FnOnce(),
    ) -> Result<(), Vec<RuleMistake>> {
        let rules = RuleBook::build(settings)?;
        let identities = IdentityRules::build(&settings.identities, &self.identities())?;
        first();

        let mut current = self.0.write();
        current.rules = Some(Arc::new(rules.with_addresses(current.has_addresses)));
        current.fingerprint = fingerprint(settings);
        current.identities = Arc::new(identities);
        Ok(())
    }

    /// Equal for equal rules, within one release.
    pub fn fingerprint(&self) -> String {
        self.0.read().fingerprint.clone()
    }

    /// The rules for one request, which must not change in the middle of it.
    pub(crate) fn now(&self) -> Option<Arc<RuleBook>> {
        self.0.read().rules.clone()
    }

    pub(crate) fn identities(&self) -> Arc<IdentityRules> {
        Arc::clone(&self.0.read().identities)
    }
}
