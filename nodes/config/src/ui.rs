//! `ui`: the page for browsers. Roadstead's own.

use crate::oidc::OidcSettings;
use crate::reader::SettingReader;
use crate::scalar;

/// Settings under `ui`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiSettings {
    /// `enabled`: whether `/ui/` answers. It shows nothing that the API does not. Default: true.
    pub enabled: bool,
    /// `oidc`. Default: only users of the htpasswd file log in.
    pub oidc: Option<OidcSettings>,
}

impl Default for UiSettings {
    fn default() -> Self {
        SettingReader::defaults("", Self::read)
    }
}

impl UiSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            enabled: reader.read_or("ui.enabled", scalar::boolean, true),
            oidc: OidcSettings::read(reader),
        }
    }
}
