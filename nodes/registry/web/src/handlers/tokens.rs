//! Access tokens: users list, create, renew and revoke their own, and administrators also those of robots. Administrators
//! see and revoke those of other users. The administrators of a namespace manage its robots.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::{Response, StatusCode};
use roadstead_auth::Granted;
use roadstead_config::OIDC_PREFIX;
use roadstead_content::RegistryError;
use roadstead_metadata_client::AccessTokenRecord;
use roadstead_telemetry::request;
use roadstead_tokens::{
    AccessTokenAdmin, AccessTokenError, NewAccessToken, TokenList, is_robot_within,
};

use super::form::Form;
use super::submission::question;
use super::{PageError, PageResult, Visit, Web, html_response, page, redirect, session};
use crate::browse::ROWS;
use crate::path::PagePath;
use crate::render;
use crate::views::tokens::{
    TokenForm, TokenQuestion, TokenRow, TokenSecretView, TokenStatus, TokensView,
};

const DAY_MILLISECONDS: u64 = 86_400_000;

/// Valid tokens of one user, who must not use up the limit of all users.
const PER_OWNER: usize = 100;

/// The form suggests a quarter of a year, and accepts ten years.
const USUAL_DAYS: u32 = 90;
const MAX_DAYS: u32 = 3650;

const ROBOTS_NEED_A_RULE: &str = "only administrators create robots: users who may do everything by an access rule, or have the action admin; use a personal token, or run \
    `roadstead token create` on the server";

/// The page for a user who may manage tokens.
pub(super) struct TokenPage<'a> {
    visit: &'a Visit,
    now: SystemTime,
    user: &'a str,
    granted: &'a Granted,
}

pub(super) async fn list(visit: &Visit) -> PageResult {
    TokenPage::admit(visit)?.list().await
}

pub(super) async fn answer(visit: &Visit, web: &Web, form: &Form) -> PageResult {
    let page = TokenPage::admit(visit)?;

    // Each of these reads all tokens.
    let _permit = web.browser.begin_view().await?;
    if !form.field("revoke").is_empty() {
        page.revoke(form).await
    } else if !form.field("renew").is_empty() {
        Box::pin(page.renew(form)).await
    } else {
        Box::pin(page.create(form)).await
    }
}

impl<'a> TokenPage<'a> {
    pub(super) fn admit(visit: &'a Visit) -> Result<Self, PageError> {
        let granted = visit.request.granted.as_ref();
        let granted = granted.filter(|_| visit.frame.has_login);
        let granted = granted.ok_or_else(PageError::not_found)?;
        let refused = |text: &str| PageError::forbidden("No access tokens", text);
        let user = granted.user().ok_or(PageError::LoginNeeded)?;
        if !granted.manages_tokens() {
            return Err(refused(
                "A login with a token cannot manage tokens, unless the token is an administrator. Log in as a user.",
            ));
        }

        let config = visit.config();
        let is_alone = config
            .cluster
            .as_ref()
            .is_none_or(|cluster| cluster.metadata.is_empty());
        if config.storage.read_only && is_alone {
            return Err(refused(
                "This registry started in read-only mode: its tokens work, but cannot be changed here.",
            ));
        }
        Ok(Self {
            visit,
            now: visit.frame.now,
            user,
            granted,
        })
    }

    async fn list(&self) -> PageResult {
        let days = self.max_days(false).unwrap_or(MAX_DAYS).min(USUAL_DAYS);
        let form = TokenForm {
            actions: vec!["pull".to_owned()],
            days: days.to_string(),
            ..TokenForm::default()
        };
        let from = self.visit.parameter("from").parse().unwrap_or(0);
        let tokens = self.tokens().await?;
        self.show(&tokens, from, form, None)
    }

    fn admin(&self) -> AccessTokenAdmin {
        self.visit.api.registry.logins.access_tokens.admin()
    }

    async fn tokens(&self) -> Result<TokenList, PageError> {
        let mut tokens = self.admin().list().await?;
        if let Some(users) = self.visit.api.options.authenticator.accounts() {
            tokens.check_owners(&users.current().await);
        }
        Ok(tokens)
    }

    async fn create(&self, sent: &Form) -> PageResult {
        let form = TokenForm {
            name: sent.field("name").trim().to_owned(),
            repositories: sent.field("repositories").to_owned(),
            actions: sent.all("action").map(str::to_owned).collect(),
            days: sent.field("days").to_owned(),
            is_robot: sent.field("robot") == "yes",
        };
        let tokens = self.tokens().await?;
        let new = self.new_token(&form, &tokens);
        let created = self.issue(new, None).await?;
        created.or_else(|problem| self.show(&tokens, 0, form, Some(problem)))
    }

    /// The page with the secret, or a problem that the visitor can mend in the form.
    async fn issue(
        &self,
        new: Result<NewAccessToken, String>,
        renewed: Option<&TokenRow>,
    ) -> Result<Result<Response<Body>, String>, PageError> {
        let log = |reason: &String| request::denied(StatusCode::BAD_REQUEST.as_u16(), Some(reason));
        let new = match new.and_then(|new| self.permitted(new).inspect_err(log)) {
            Ok(new) => new,
            Err(problem) => return Ok(Err(problem)),
        };

        let admin = self.admin();
        let scope = new
            .owner
            .is_some()
            .then(|| (new.repositories.clone(), new.actions.clone()));
        let created = match renewed {
            Some(_) => admin.renew(new).await,
            None => admin.create(new).await,
        };
        match created {
            // A login that ends this session revokes the tokens that it finds, and may have missed this one.
            Ok(created) if !session::is_still_valid(self.visit).await => {
                let by = "the registry: the session has ended";
                admin.revoke_ids(&[created.id], by, self.now).await?;
                Err(PageError::LoginNeeded)
            }
            Ok(created) => {
                let warnings = scope.map(|it| self.granted.scope_warnings(&it.0, &it.1));
                let view = TokenSecretView {
                    frame: &self.visit.frame,
                    name: &created.name,
                    secret: created.secret.expose(),
                    warnings: warnings.unwrap_or_default(),
                    replaces: renewed.is_some_and(TokenRow::is_valid),
                };
                Ok(Ok(page(&view)))
            }
            Err(error @ (AccessTokenError::Unavailable(_) | AccessTokenError::NotStored(_))) => {
                Err(error.into())
            }
            Err(problem) => Ok(Err(problem.to_string())),
        }
    }

    /// Whether the visitor administers the registry, or some repositories.
    fn has_robots(&self) -> bool {
        self.granted.administers() || self.visit.frame.administered.is_some()
    }

    /// The token with its final name, if the visitor may give it its rights.
    pub(super) fn permitted(&self, mut new: NewAccessToken) -> Result<NewAccessToken, String> {
        if new.administers() && !self.has_robots() {
            return Err("only administrators give a token the action admin, and without access rules no user is one".to_owned());
        }
        if let Some(administered) = &self.visit.frame.administered
            && new.owner.is_none()
        {
            new.place_within(administered)?;
        }

        new.follow_rules(self.visit.api.registry.policy().access.as_ref())?;
        Ok(new)
    }

    /// The owner of a new token, and their groups.
    pub(super) fn holder(
        &self,
        is_robot: bool,
        tokens: &TokenList,
    ) -> Result<(Option<String>, Vec<String>), String> {
        let now = self.now.into();
        let own = tokens
            .iter()
            .filter(|(_, record)| self.owns(record) && record.is_valid(now));
        match (is_robot, self.has_robots()) {
            (true, true) => Ok((None, Vec::new())),
            (true, false) => Err(ROBOTS_NEED_A_RULE.to_owned()),
            // It would outlast this token, and the limit that single sign-on sets.
            (false, _) if self.granted.token_owner().is_none() => {
                Err("a login with a token creates only robots".to_owned())
            }
            (false, _) if own.count() >= PER_OWNER => {
                Err(format!("you have {PER_OWNER} tokens: revoke one first"))
            }
            (false, _) => Ok((Some(self.user.to_owned()), self.granted.groups().to_vec())),
        }
    }

    fn new_token(&self, form: &TokenForm, tokens: &TokenList) -> Result<NewAccessToken, String> {
        let (owner, groups) = self.holder(form.is_robot, tokens)?;
        // For a user, an empty list would mean all actions. A robot may have its rights from the access rules.
        if form.actions.is_empty() && !form.is_robot {
            return Err("choose at least one action".to_owned());
        }
        let repositories = form
            .repositories
            .split([',', ' '])
            .filter(|pattern| !pattern.is_empty());
        let new = NewAccessToken {
            name: form.name.clone(),
            owner,
            groups,
            repositories: repositories.map(str::to_owned).collect(),
            actions: form.actions.clone(),
            expires: self.expiry(&form.days, form.is_robot)?,
            creator: self.user.to_owned(),
            is_named_by_rules: false,
        };
        if new.pushes_without_pull() {
            return Err("a push needs the action pull, too".to_owned());
        }
        Ok(new)
    }

    fn expiry(&self, days: &str, is_robot: bool) -> Result<Option<SystemTime>, String> {
        let most = match self.max_days(is_robot) {
            None if days.is_empty() => return Ok(None),
            limit => limit.unwrap_or(MAX_DAYS),
        };
        let days = days
            .parse::<u32>()
            .ok()
            .filter(|days| (1..=most).contains(days));
        let days = days.ok_or_else(|| format!("choose 1 to {most} days"))?;
        Ok(Some(self.now + Duration::from_hours(24) * days))
    }

    /// The longest lifetime of a token. Those of the OIDC provider's users have a limit, since the registry does not learn
    /// that a user has left. A robot does not depend on its creator.
    fn max_days(&self, is_robot: bool) -> Option<u32> {
        let oidc = self.visit.config().ui.oidc.as_ref()?;
        (!is_robot && self.user.starts_with(OIDC_PREFIX)).then_some(oidc.token_days)
    }

    /// The provider may have written the owner's address with other capitals.
    fn owns(&self, record: &AccessTokenRecord) -> bool {
        let oidc = self.visit.config().ui.oidc.as_ref();
        record
            .token
            .owner
            .as_deref()
            .is_some_and(|owner| roadstead_auth::is_same_user(oidc, owner, self.user))
    }

    /// Valid tokens come first, and among them the visitor's own and the newest.
    fn show(
        &self,
        tokens: &TokenList,
        from: usize,
        form: TokenForm,
        problem: Option<String>,
    ) -> PageResult {
        let (administers, now) = (self.has_robots(), self.now);
        let mut shown = self.rows(tokens);
        shown.sort_by_key(|TokenRow { record: it, .. }| {
            Reverse((it.is_valid(now.into()), self.owns(it), it.created))
        });
        let status = form_status(problem.as_deref());
        let html = render(&TokensView {
            frame: &self.visit.frame,
            all: &shown,
            rows: shown.iter().skip(from).take(ROWS).collect(),
            previous: (from > 0).then(|| from.saturating_sub(ROWS)),
            next: from.checked_add(ROWS).filter(|next| *next < shown.len()),
            administers,
            // An administrator may choose a robot in the same form.
            max_days: self.max_days(administers),
            form,
            problem,
        });
        Ok(html_response(
            status,
            self.visit.api.lists.body(html.into_bytes())?,
        ))
    }

    /// The tokens that the visitor may see.
    fn rows(&self, tokens: &TokenList) -> Vec<TokenRow> {
        let (administers, now) = (self.granted.administers(), self.now);
        let (to_review, renewed) = (tokens.to_review(now.into()), tokens.renewed(now.into()));
        let administered = self.visit.frame.administered.as_ref();
        let visible = tokens.iter().filter(|(_, record)| {
            let is_own_robot = |patterns| is_robot_within(&record.token, patterns);
            administers || self.owns(record) || administered.is_some_and(is_own_robot)
        });
        let rows = visible.map(|(id, record)| {
            let token = &record.token;
            let status = if record.revoked.is_some() {
                TokenStatus::Revoked
            } else if !record.is_valid(now.into()) {
                TokenStatus::Expired
            } else if tokens.is_orphaned(id) {
                TokenStatus::OwnerRemoved
            } else if to_review.contains(&id) {
                TokenStatus::Restored
            } else {
                TokenStatus::Valid
            };
            let (expires, is_renewed) = (token.expires.map(Into::into), renewed.contains(&id));
            let is_alive = record.revoked.is_none() && !tokens.is_orphaned(id);
            let is_near_end = expires.is_some_and(|end| TokenRow::is_near_end(end, now));
            TokenRow {
                id: id.to_string(),
                // The secret of another user's token would let an administrator act in that user's name.
                may_renew: is_alive && (token.owner.is_none() || self.owns(record)),
                needs_renewal: is_alive && is_near_end && !is_renewed,
                is_renewed,
                record: record.clone(),
                expires,
                status,
            }
        });
        rows.collect()
    }
}

fn form_status(problem: Option<&str>) -> StatusCode {
    problem.map_or(StatusCode::OK, |_| StatusCode::BAD_REQUEST)
}

impl From<AccessTokenError> for PageError {
    fn from(error: AccessTokenError) -> Self {
        match error {
            AccessTokenError::Unavailable(error) => RegistryError::from(error).into(),
            AccessTokenError::NotStored(_) | AccessTokenError::RevocationNotStored(_) => {
                tracing::warn!("{error}");
                let text = "The storage did not take the change: a new token was not created, and a revocation holds but may not outlast a restore. The log of the registry has the reason.";
                Self::refused(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "Try again in a moment",
                    text,
                )
            }
            refused => Self::Refused(
                StatusCode::BAD_REQUEST,
                "This did not work",
                format!("No token was changed: {refused}."),
            ),
        }
    }
}

/// Revokes and renews a token, each after a question.
impl TokenPage<'_> {
    async fn revoke(&self, form: &Form) -> PageResult {
        let (id, tokens) = (form.field("revoke"), self.tokens().await?);
        let is_revoked = |row: &TokenRow| row.status == TokenStatus::Revoked;
        if let Ok(revoked) = self.find(&tokens, id, is_revoked) {
            let text = format!("The token {} is revoked.", revoked.record.token.name);
            return Err(PageError::conflict("Already revoked", text));
        }

        let row = self.find(&tokens, id, TokenRow::can_be_revoked)?;
        if form.field("sure").is_empty() {
            return Ok(self.question(&row, None, None));
        }
        let admin = self.admin();
        admin.revoke(id, None, self.user, self.now).await?;
        Ok(redirect(&self.visit.frame, &PagePath::Tokens.to_string()))
    }

    async fn renew(&self, form: &Form) -> PageResult {
        let tokens = self.tokens().await?;
        let row = self.find(&tokens, form.field("renew"), |row| row.may_renew)?;
        let record = &row.record;
        if form.field("sure").is_empty() {
            return Ok(self.question(&row, Some(self.usual_days(record)), None));
        }
        let days = form.field("days");
        let is_robot = record.token.owner.is_none();
        let new = self.holder(is_robot, &tokens).and_then(|(owner, groups)| {
            let like = NewAccessToken::like(
                &record.token,
                self.expiry(days, is_robot)?,
                self.user.to_owned(),
            );
            Ok(NewAccessToken {
                owner,
                groups,
                ..like
            })
        });
        let created = self.issue(new, Some(&row)).await?;
        Ok(created
            .unwrap_or_else(|problem| self.question(&row, Some(days.to_owned()), Some(problem))))
    }

    /// A token that the visitor may not see is treated as absent.
    fn find(
        &self,
        tokens: &TokenList,
        id: &str,
        is_fit: impl Fn(&TokenRow) -> bool,
    ) -> Result<TokenRow, AccessTokenError> {
        let mut rows = self.rows(tokens).into_iter();
        let found = rows.find(|row| row.id == id && is_fit(row));
        found.ok_or_else(|| AccessTokenError::Unknown(id.to_owned()))
    }

    /// As long as the old token was valid, within the limit.
    fn usual_days(&self, record: &AccessTokenRecord) -> String {
        let lifetime = record
            .token
            .expires
            .map(|it| it.0.saturating_sub(record.created.0));
        let days =
            lifetime.map(|it| (it.saturating_add(DAY_MILLISECONDS / 2) / DAY_MILLISECONDS).max(1));
        let limit = self.max_days(record.token.owner.is_none());
        let most = u64::from(limit.unwrap_or(MAX_DAYS));
        let days = days.or_else(|| limit.map(u64::from));
        days.map_or_default(|days| days.min(most).to_string())
    }

    fn question(
        &self,
        row: &TokenRow,
        renewal: Option<String>,
        problem: Option<String>,
    ) -> Response<Body> {
        let status = form_status(problem.as_deref());
        let view = TokenQuestion {
            frame: &self.visit.frame,
            row,
            renewal,
            max_days: self.max_days(row.record.token.owner.is_none()),
            problem,
        };
        let mut response = question(&view);
        *response.status_mut() = status;
        response
    }
}
