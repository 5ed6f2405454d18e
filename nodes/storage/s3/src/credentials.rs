//! Credentials with white space around them, as files often have it.

use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, Result, future};

/// Trims the credentials of another provider. The SDK panics on characters that are invalid in a header.
#[derive(Debug)]
pub(crate) struct Trimmed<P>(pub(crate) P);

impl<P: ProvideCredentials> ProvideCredentials for Trimmed<P> {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async { trimmed(&self.0.provide_credentials().await?) })
    }
}

fn trimmed(given: &Credentials) -> Result {
    let token = given.session_token().map(str::trim);
    let (key, secret) = (
        given.access_key_id().trim(),
        given.secret_access_key().trim(),
    );
    let is_fit = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_fit(key) || !token.is_none_or(is_fit) {
        return Err(CredentialsError::invalid_configuration(
            "the access key or the session token has characters that are not allowed in one",
        ));
    }
    let token = token.filter(|token| !token.is_empty()).map(str::to_owned);
    Ok(Credentials::new(
        key,
        secret,
        token,
        given.expiry(),
        "trimmed",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn white_space_around_credentials_does_not_count() {
        let given = |key: &str, token: &str| {
            Credentials::new(key, "secret\r\n", Some(token.to_owned()), None, "test")
        };
        let read = trimmed(&given(" key\n", "token\n")).unwrap();
        let read = (
            read.access_key_id(),
            read.secret_access_key(),
            read.session_token(),
        );
        assert_eq!(read, ("key", "secret", Some("token")));
        assert_eq!(trimmed(&given("key", "\n")).unwrap().session_token(), None);
        for (key, token) in [("xyz\nzy", "token"), ("key", "xyz\nzy"), ("xyzé", "token")] {
            let refused = trimmed(&given(key, token)).unwrap_err();
            let message = format!("{refused:?}");
            assert!(!message.contains("xyz"), "{message} shows a credential");
        }
    }
}
