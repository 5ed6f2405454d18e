//! `ui`: the web UI. Roadstead's own.

use crate::access::AccessSettings;
use crate::auth::AuthSettings;
use crate::oidc::OidcSettings;
use crate::reader::SettingReader;
use crate::scalar;

/// Settings under `ui`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiSettings {
    /// `enabled` (boolean): serves the web UI at `/ui/`. [Without `auth`](web-ui.md#without-a-login), every visitor is an
    /// administrator. Default: true with `auth` or without a file, otherwise false.
    pub enabled: bool,
    pub oidc: Option<OidcSettings>,
}

impl UiSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>, auth: &AuthSettings) -> Self {
        // A proxy may be the only login, and one that was set up for the CNCF registry may protect only `/v2/`.
        let has_login = !matches!(auth, AuthSettings::None);
        let has_access = !AccessSettings::is_absent(reader);
        Self {
            enabled: reader.read_or("ui.enabled", scalar::boolean, has_login),
            oidc: OidcSettings::read(reader, has_access),
        }
    }
}
