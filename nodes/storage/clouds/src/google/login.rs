//! Keys of service accounts, in the forms in which operators save and copy them.

use std::path::Path;

use roadstead_pem::{Contents, FileFault, key_to_pem};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::federation::{FederatedAccount, Impersonation, UserAccount};
use crate::connect::CloudConnectError;

const ACCOUNT: &str = "service_account";
const USER: &str = "authorized_user";
const EXTERNAL: &str = "external_account";
const IMPERSONATED: &str = "impersonated_service_account";
/// Other logins that Google's tools write.
const OTHERS: [&str; 4] = [
    USER,
    EXTERNAL,
    "external_account_authorized_user",
    IMPERSONATED,
];

/// Why a login cannot be used. Contains no part of it.
#[derive(Debug, thiserror::Error)]
pub enum LoginFault {
    /// It has no entries.
    #[error("is not JSON (line {0}): use the file as Google made it")]
    NotJson(usize),
    /// It is another login.
    #[error(
        "is a login of the type {0}, which is not supported here: use the key of a service account"
    )]
    OtherType(&'static str),
    /// An entry is missing.
    #[error("has no {0}: write the whole content of the key's file")]
    Lacks(&'static str),
    /// The token of the other provider is neither in a file nor at a URL.
    #[error("needs a token_url, and a credential_source with a file or a URL")]
    ObjectInfo,
    /// The private key is none.
    #[error("has a private_key that {0}")]
    PrivateKey(FileFault),
}

/// The login in a file.
pub(super) enum FileLogin {
    /// The key of a service account.
    Key(String),
    External(FederatedAccount),
    /// A user's, which `gcloud` writes, and its file.
    User(UserAccount, String),
    /// A login that acts as a service account.
    Impersonated(Box<Self>, Impersonation),
}

impl FileLogin {
    fn parse(entries: &Value, path: &Path) -> Result<Self, LoginFault> {
        let entry = |name: &str| entries[name].as_str();
        // The parser's errors would quote entries.
        let impersonation = Impersonation::deserialize(entries).ok();
        let source = match entry("type") {
            Some(USER) => {
                let lacks = LoginFault::Lacks("client_id, client_secret and refresh_token");
                let user = UserAccount::deserialize(entries).ok().ok_or(lacks)?;
                return Ok(Self::User(user, path.display().to_string()));
            }
            Some(EXTERNAL) => {
                let account = FederatedAccount::deserialize(entries).ok();
                Self::External(account.ok_or(LoginFault::ObjectInfo)?)
            }
            Some(IMPERSONATED) if impersonation.is_none() => {
                return Err(LoginFault::Lacks("service_account_impersonation_url"));
            }
            Some(IMPERSONATED) => {
                let source = entries.get("source_credentials");
                Self::parse(source.ok_or(LoginFault::Lacks("source_credentials"))?, path)?
            }
            _ => return account_key(entry).map(Self::Key),
        };
        Ok(match impersonation {
            Some(account) => Self::Impersonated(Box::new(source), account),
            None => source,
        })
    }
}

/// The entries of a file with a login.
pub(super) struct LoginFile<'a> {
    /// The setting that names the file.
    setting: &'static str,
    path: &'a Path,
    entries: Value,
}

impl<'a> LoginFile<'a> {
    pub(super) fn read(setting: &'static str, path: &'a Path) -> Result<Self, CloudConnectError> {
        let text = Contents::read(path).and_then(|contents| contents.text());
        let text = text.map_err(|source| CloudConnectError::File { setting, source })?;
        let mut file = Self {
            setting,
            path,
            entries: Value::Null,
        };
        // Other errors would quote the text.
        let parsed: Result<Value, _> = serde_json::from_str(&text);
        let parsed = parsed.map_err(|error| file.unusable(LoginFault::NotJson(error.line())))?;
        if !parsed.is_object() {
            return Err(file.unusable(LoginFault::NotJson(1)));
        }
        file.entries = parsed;
        Ok(file)
    }

    pub(super) fn login(self) -> Result<FileLogin, CloudConnectError> {
        FileLogin::parse(&self.entries, self.path).map_err(|fault| self.unusable(fault))
    }

    fn unusable(&self, fault: LoginFault) -> CloudConnectError {
        CloudConnectError::Login {
            location: format!("{}: {}", self.setting, self.path.display()),
            fault,
        }
    }
}

/// The key of a service account as the library wants it.
pub(super) fn account_key<'a>(
    entry: impl Fn(&str) -> Option<&'a str>,
) -> Result<String, LoginFault> {
    if let Some(kind) = entry("type").filter(|kind| *kind != ACCOUNT) {
        let known = OTHERS.into_iter().find(|known| *known == kind);
        return Err(LoginFault::OtherType(known.unwrap_or("another service")));
    }
    let text = |name| {
        let text = entry(name).map(str::trim).filter(|text| !text.is_empty());
        text.ok_or(LoginFault::Lacks(name))
    };
    // A variable has the value as it stands in Google's JSON. The CNCF registry resolves these escapes, as YAML.
    let pem = text("private_key")?.replace("\\n", "\n");
    let key = Contents::of("private_key", pem.into()).private_key();
    let key = key.map_err(|error| LoginFault::PrivateKey(error.fault))?;
    let json = json!({
        "client_email": text("client_email")?,
        "private_key": key_to_pem(&key),
        "private_key_id": entry("private_key_id").unwrap_or_default(),
    });
    Ok(json.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fault, for a key with these entries instead of the usual ones.
    fn fault(entries: &[(&str, &str)]) -> String {
        let usual = [("client_email", "a@b"), ("private_key", "hunter2")];
        let entry = |name: &str| {
            let mut all = entries.iter().chain(&usual);
            all.find(|(known, _)| *known == name)
                .map(|(_, value)| *value)
        };
        let fault = account_key(entry).expect_err("it is no key").to_string();
        assert!(!fault.contains("hunter2"), "{fault}");
        fault
    }

    #[test]
    fn unusable_logins_are_named_without_their_content() {
        let user = fault(&[("type", "authorized_user")]);
        assert!(user.contains("type authorized_user, which"), "{user}");
        let strange = fault(&[("type", "hunter2")]);
        assert!(strange.contains("type another service"), "{strange}");
        let without = fault(&[("private_key", " ")]);
        assert!(without.starts_with("has no private_key:"), "{without}");
        let damaged = fault(&[]);
        assert!(
            damaged.starts_with("has a private_key that holds no"),
            "{damaged}"
        );
    }
}
