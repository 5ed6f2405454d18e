//! The token service of this registry, for clients that need a token to pull without a login.

use std::net::IpAddr;

use roadstead_config::AccessAction;
use roadstead_oci::Name;

use crate::access::Resource;
use crate::basic::{self, BasicCredentials, BasicHeader, after_scheme};
use crate::credentials::Principal;
use crate::identity::{IssuedToken, TokenIssuer};
use crate::login::{HtpasswdLogin, denied};
use crate::request::{AuthUnavailable, ChallengeReason, Denied};
use crate::rules::Subject;

/// Issues tokens to clients of this registry.
#[derive(Debug, Clone, Copy)]
pub struct TokenService<'a> {
    pub(crate) htpasswd: &'a HtpasswdLogin,
    pub(crate) identities: &'a TokenIssuer,
}

/// The credentials in a request for a token. Never printed.
#[derive(Clone, Copy, derive_more::Debug)]
pub enum TokenCredentials<'a> {
    /// The value of the `Authorization` header, if there is one.
    #[debug("TokenCredentials")]
    Header(Option<&'a [u8]>),
    /// The fields of a form.
    #[debug("TokenCredentials")]
    Form { user: &'a str, password: &'a str },
}

impl TokenService<'_> {
    /// Issues a token for the user with these credentials, or an anonymous one. It contains no permissions: the rules apply to
    /// each request.
    pub async fn issue(
        &self,
        login: TokenCredentials<'_>,
        client: IpAddr,
    ) -> Result<IssuedToken, Denied> {
        let shown = match login {
            // Credentials of another scheme, which this registry cannot verify.
            TokenCredentials::Header(Some(header))
                if after_scheme(Some(header), "basic").is_none() =>
            {
                BasicHeader::Malformed
            }
            TokenCredentials::Header(header) => basic::parse(header),
            TokenCredentials::Form {
                user: "",
                password: "",
            } => BasicHeader::Nothing,
            TokenCredentials::Form { user, password } => {
                BasicHeader::Credentials(BasicCredentials::new(user, password))
            }
        };
        match shown {
            BasicHeader::Nothing => Ok(self.identities.issue(None)),
            BasicHeader::Malformed => {
                Err(self.htpasswd.ask_for_password(ChallengeReason::Malformed))
            }
            BasicHeader::Credentials(credentials) => {
                let now = self.identities.now();
                let checked = self.htpasswd.check(credentials, client, now).await;
                let wrong = |reason| self.htpasswd.ask_for_password(reason);
                let principal = checked.map_err(|refused| denied(refused, wrong))?;
                Ok(match &principal {
                    Principal::User(user) => self.identities.issue(Some((&user.name, &user.hash))),
                    Principal::AccessToken(token, hash) => {
                        self.identities.issue_for_access_token(token, hash)
                    }
                    // The identity token itself is the bearer token: each request verifies its issuer's signature.
                    Principal::External(identity) => IssuedToken {
                        token: identity.token.to_string(),
                        expires_in: identity.expires_in,
                        issued_at: now,
                    },
                })
            }
        }
    }

    /// Issues an anonymous token to a client whose credentials are wrong, if it only wants to pull what every client may.
    /// Docker sends the login for Docker Hub to a mirror of it, and does not use the mirror after a refusal. `scopes` are
    /// those of the token specification. A client that logs in asks for none.
    pub async fn issue_for(
        &self,
        login: TokenCredentials<'_>,
        client: IpAddr,
        scopes: &[&str],
    ) -> Result<IssuedToken, Denied> {
        match self.issue(login, client).await {
            Err(
                Denied::Challenge { .. }
                | Denied::Throttled { .. }
                | Denied::Unavailable(AuthUnavailable::NoKeys),
            ) if self.are_public(scopes) => Ok(self.identities.issue(None)),
            issued => issued,
        }
    }

    /// Whether anonymous clients may pull from one of the repositories, and nothing else is wanted. Clients also ask for
    /// the repository's name in the registry that is mirrored, which need not exist here.
    fn are_public(&self, scopes: &[&str]) -> bool {
        let pulls = scopes.iter().map(|scope| {
            let (resource, actions) = scope.rsplit_once(':')?;
            let name = resource.strip_prefix("repository:")?.parse::<Name>().ok()?;
            (actions == "pull").then_some(name)
        });
        let Some(pulls) = pulls.collect::<Option<Vec<Name>>>() else {
            return false;
        };
        let rules = self.htpasswd.rules.now();
        rules.is_some_and(|rules| {
            let mut repositories = pulls.into_iter().map(Resource::Repository);
            repositories.any(|name| rules.allows(Subject::ANONYMOUS, &name, AccessAction::Pull))
        })
    }
}
