//! The section `access` in effect, which can be replaced while requests are authorized.

use std::sync::Arc;

use parking_lot::RwLock;
use roadstead_config::AccessSettings;

use crate::rules::{RuleBook, RuleMistake};
use crate::token::IdentityRules;

/// The access rules of an [`Authenticator`](crate::Authenticator). Cheap to clone; all clones have the same rules.
#[derive(Debug, Clone)]
pub struct AccessRules(Arc<RwLock<CurrentRules>>);

#[derive(Debug, Clone, Default)]
struct CurrentRules {
    rules: Option<Arc<RuleBook>>,
    identities: Arc<IdentityRules>,
    /// Whether the users of the OIDC provider are named by addresses. A reload does not change it.
    has_addresses: bool,
    is_corrected: bool,
}

impl CurrentRules {
    fn build(settings: &AccessSettings, earlier: &Self) -> Result<Self, Vec<RuleMistake>> {
        let has_addresses = earlier.has_addresses;
        Ok(Self {
            rules: Some(Arc::new(
                RuleBook::build(settings)?.with_addresses(has_addresses),
            )),
            identities: Arc::new(IdentityRules::build(
                &settings.identities,
                &earlier.identities,
            )?),
            has_addresses,
            is_corrected: earlier.is_corrected,
        })
    }
}

impl AccessRules {
    /// Without settings, users may do everything.
    pub(crate) fn build(
        settings: Option<&AccessSettings>,
        has_addresses: bool,
    ) -> Result<Self, Vec<RuleMistake>> {
        let none = CurrentRules {
            has_addresses,
            ..CurrentRules::default()
        };
        let current = settings
            .map(|it| CurrentRules::build(it, &none))
            .transpose()?;
        Ok(Self(Arc::new(RwLock::new(current.unwrap_or(none)))))
    }

    /// Applies other rules to all requests from now on. Invalid ones change nothing. The known keys of issuers stay.
    pub fn replace(&self, settings: &AccessSettings) -> Result<(), Vec<RuleMistake>> {
        let earlier = self.0.read().clone();
        let new = CurrentRules::build(settings, &earlier)?;
        *self.0.write() = new;
        Ok(())
    }

    /// Notes that a reload has found no doubtful setting in the rules.
    pub fn mark_corrected(&self) {
        self.0.write().is_corrected = true;
    }

    /// Whether a reload has corrected the suspect settings that these rules had at the start.
    pub fn is_corrected(&self) -> bool {
        self.0.read().is_corrected
    }

    /// The rules for one request, which must not change in the middle of it.
    pub(crate) fn now(&self) -> Option<Arc<RuleBook>> {
        self.0.read().rules.clone()
    }

    pub(crate) fn identities(&self) -> Arc<IdentityRules> {
        Arc::clone(&self.0.read().identities)
    }
}
