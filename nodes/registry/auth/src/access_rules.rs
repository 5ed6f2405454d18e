//! The section `access` in effect, which can be replaced while requests are authorized.

use std::sync::Arc;

use parking_lot::RwLock;
use roadstead_config::AccessSettings;

use crate::rules::{RuleBook, RuleMistake};
use crate::token::IdentityRules;

/// The access rules of an [`Authenticator`](crate::Authenticator). Cheap to clone; all clones have the same rules.
#[derive(Debug, Clone)]
pub struct AccessRules(Arc<RwLock<CurrentRules>>);

#[derive(Debug, Default)]
struct CurrentRules {
    rules: Option<Arc<RuleBook>>,
    identities: Arc<IdentityRules>,
}

impl CurrentRules {
    fn build(settings: &AccessSettings, earlier: &IdentityRules) -> Result<Self, Vec<RuleMistake>> {
        Ok(Self {
            rules: Some(Arc::new(RuleBook::build(settings)?)),
            identities: Arc::new(IdentityRules::build(&settings.identities, earlier)?),
        })
    }
}

impl AccessRules {
    /// Without settings, users may do everything.
    pub(crate) fn build(settings: Option<&AccessSettings>) -> Result<Self, Vec<RuleMistake>> {
        let current = settings
            .map(|it| CurrentRules::build(it, &IdentityRules::default()))
            .transpose()?;
        Ok(Self(Arc::new(RwLock::new(current.unwrap_or_default()))))
    }

    /// Applies other rules to all requests from now on. Invalid ones change nothing. The known keys of issuers stay.
    pub fn replace(&self, settings: &AccessSettings) -> Result<(), Vec<RuleMistake>> {
        let new = CurrentRules::build(settings, &self.identities())?;
        *self.0.write() = new;
        Ok(())
    }

    /// The rules for one request, which must not change in the middle of it.
    pub(crate) fn now(&self) -> Option<Arc<RuleBook>> {
        self.0.read().rules.clone()
    }

    pub(crate) fn identities(&self) -> Arc<IdentityRules> {
        Arc::clone(&self.0.read().identities)
    }
}
