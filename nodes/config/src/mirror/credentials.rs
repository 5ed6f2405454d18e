//! Credentials for the registry that is mirrored.

use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::reader::SettingReader;
use crate::scalar;
use crate::secret::{Secret, SecretSource};
use crate::url::HttpUrl;

/// Settings under `proxy`, a mirror or a peer: the credentials for that registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MirrorCredentials {
    #[default]
    Anonymous,
    /// A login of the settings, or the one in `remoteurl`.
    Password {
        /// `username` (text): login for that registry. Default: none.
        username: String,
        /// `password` (secret): its password, or an access token. Required with `username`.
        /// `passwordfile` (path): Roadstead only; a [file](security.md#secrets-in-files) in place of `password`.
        password: SecretSource,
    },
    /// `token` (secret): identity token, in place of `username`. Default: none. Docker's name is `identitytoken`.
    IdentityToken(Secret),
    /// `exec`: a credential helper with Docker's protocol.
    Exec {
        /// `exec.command` (path): credential helper with Docker's protocol, in place of `username`. Default: none.
        command: PathBuf,
        /// `exec.lifetime` (duration): time after which the helper runs again; 0: for each request. Default: until its
        /// password is refused.
        lifetime: Option<Duration>,
    },
}

impl MirrorCredentials {
    pub(super) fn read(mirror: &mut SettingReader<'_>, remote_url: Option<&HttpUrl>) -> Self {
        let username = mirror.text("username");
        let password = mirror.secret_or_file("password");
        let token = mirror.secret("token");
        let command = mirror.path("exec.command");
        let lifetime = mirror.read("exec.lifetime", scalar::duration);
        if command.is_some() && (username.is_some() || password.is_some()) {
            mirror.warning("username", "has no effect beside exec.command");
        }
        if token.is_some() && (username.is_some() || command.is_some()) {
            let reason = "cannot be used together with username or exec; remove one of them";
            mirror.mistake("token", reason);
        }
        match (command, token, username, password) {
            (Some(command), ..) => Self::Exec { command, lifetime },
            (None, Some(token), ..) => Self::IdentityToken(token),
            (None, None, Some(username), Some(password)) => Self::Password { username, password },
            (None, None, None, None) => remote_url.and_then(Self::of_url).unwrap_or_default(),
            (None, None, Some(_), None) => {
                mirror.missing("password", "it belongs to the username");
                Self::Anonymous
            }
            (None, None, None, Some(_)) => {
                mirror.missing("username", "it belongs to the password");
                Self::Anonymous
            }
        }
    }

    /// `https://user:password@host`, which works with the CNCF registry.
    fn of_url(url: &HttpUrl) -> Option<Self> {
        let (username, password) = url.login()?.split_once(':')?;
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Some(Self::Password {
            username: decoded(username),
            password: SecretSource::Written(decoded(password).into()),
        })
    }
}
