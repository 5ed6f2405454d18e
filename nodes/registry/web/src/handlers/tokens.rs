//! Access tokens: users list, create, renew and revoke their own, and administrators also those of robots. Administrators
//! see and revoke those of other users.

mod changes;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::{Method, Response, StatusCode};
use roadstead_api::{Api, ApiRequest};
use roadstead_auth::Granted;
use roadstead_config::OIDC_PREFIX;
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord};
use roadstead_tokens::{AccessTokenAdmin, AccessTokenError, NewAccessToken, TokenList};

use super::form::Form;
use super::{PageError, PageResult, Web, html_response, session};
use crate::frame::Frame;
use crate::render;
use crate::views::tokens::{TokenForm, TokenRow, TokenSecretView, TokenStatus, TokensView};

/// As in the other lists.
const ROWS: usize = 100;

/// Valid tokens of one user, who must not use up the limit of all users.
const PER_OWNER: usize = 100;

/// The form suggests a quarter of a year, and accepts ten years.
const USUAL_DAYS: u32 = 90;
const MAX_DAYS: u32 = 3650;

/// The page for a user who may manage tokens.
pub(super) struct TokenPage<'a> {
    api: &'a Api,
    frame: &'a Frame,
    user: &'a str,
    granted: &'a Granted,
}

/// Facts about tokens that follow from the whole list.
struct TokenMarks {
    to_review: BTreeSet<AccessTokenId>,
    renewed: BTreeSet<AccessTokenId>,
}

impl TokenMarks {
    fn of(tokens: &TokenList, now: SystemTime) -> Self {
        Self {
            to_review: tokens.to_review(now.into()),
            renewed: tokens.renewed(now.into()),
        }
    }
}

pub(super) async fn answer(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    body: Incoming,
) -> PageResult {
    let page = TokenPage::admit(api, request, frame)?;
    let form = if request.method == Method::POST {
        Some(Form::read(api, request, body).await?)
    } else {
        None
    };
    // Each of these reads all tokens.
    let _permit = web.browser.begin_view().await?;
    match form {
        None => page.list(request.query.get("from")).await,
        Some(form) if !form.field("revoke").is_empty() => page.revoke(&form).await,
        Some(form) if !form.field("renew").is_empty() => Box::pin(page.renew(request, &form)).await,
        Some(form) => Box::pin(page.create(request, &form)).await,
    }
}

impl<'a> TokenPage<'a> {
    pub(super) fn admit(
        api: &'a Api,
        request: &'a ApiRequest,
        frame: &'a Frame,
    ) -> Result<Self, PageError> {
        let granted = request.granted.as_ref().filter(|_| frame.has_login);
        let granted = granted.ok_or_else(PageError::not_found)?;
        let refused = |text: &str| {
            PageError::Refused(StatusCode::FORBIDDEN, "No access tokens", text.to_owned())
        };
        granted.user().ok_or(PageError::LoginNeeded)?;
        let user = granted.token_owner().ok_or_else(|| {
            refused("A login with a token cannot manage tokens. Log in as a user.")
        })?;
        let config = api.registry.config();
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
            api,
            frame,
            user,
            granted,
        })
    }

    async fn list(&self, from: Option<&str>) -> PageResult {
        let days = self.max_days().unwrap_or(MAX_DAYS).min(USUAL_DAYS);
        let form = TokenForm {
            actions: vec!["pull".to_owned()],
            days: days.to_string(),
            ..TokenForm::default()
        };
        let from = from.and_then(|from| from.parse().ok()).unwrap_or(0);
        let tokens = self.tokens().await?;
        self.show(&tokens, from, form, None)
    }

    fn admin(&self) -> AccessTokenAdmin {
        self.api.registry.logins.access_tokens.admin()
    }

    async fn tokens(&self) -> Result<TokenList, PageError> {
        let mut tokens = self.admin().list().await?;
        if let Some(users) = self.api.options.authenticator.accounts() {
            tokens.check_owners(&users.current().await);
        }
        Ok(tokens)
    }

    async fn create(&self, request: &ApiRequest, sent: &Form) -> PageResult {
        let form = TokenForm {
            name: sent.field("name").trim().to_owned(),
            repositories: sent.field("repositories").to_owned(),
            actions: sent.all("action").map(str::to_owned).collect(),
            days: sent.field("days").to_owned(),
            is_robot: sent.field("robot") == "yes",
        };
        let tokens = self.tokens().await?;
        let created = match self.new_token(&form, &tokens) {
            Ok(new) => self.issue(request, new, None).await?,
            Err(problem) => Err(problem),
        };
        created.or_else(|problem| self.show(&tokens, 0, form, Some(problem)))
    }

    /// The page with the secret, or a problem that the visitor can mend in the form.
    async fn issue(
        &self,
        request: &ApiRequest,
        new: NewAccessToken,
        renewed: Option<&TokenRow>,
    ) -> Result<Result<Response<Body>, String>, PageError> {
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
            Ok(created) if !session::is_still_valid(self.api, request).await => {
                let by = "the registry: the session has ended";
                admin.revoke_ids(&[created.id], by, self.frame.now).await?;
                Err(PageError::LoginNeeded)
            }
            Ok(created) => {
                let warnings = scope.map(|it| self.granted.scope_warnings(&it.0, &it.1));
                let view = TokenSecretView {
                    frame: self.frame,
                    name: &created.name,
                    secret: created.secret.expose(),
                    warnings: warnings.unwrap_or_default(),
                    replaces: renewed.is_some_and(TokenRow::is_valid),
                };
                Ok(Ok(html_response(StatusCode::OK, render(&view))))
            }
            Err(error @ (AccessTokenError::Unavailable(_) | AccessTokenError::NotStored(_))) => {
                Err(error.into())
            }
            Err(problem) => Ok(Err(problem.to_string())),
        }
    }

    /// The owner of a new token, and their groups.
    pub(super) fn holder(
        &self,
        is_robot: bool,
        tokens: &TokenList,
    ) -> Result<(Option<String>, Vec<String>), String> {
        let now = self.frame.now.into();
        let own = tokens
            .iter()
            .filter(|(_, record)| self.owns(record) && record.is_valid(now));
        match (is_robot, self.granted.administers()) {
            (true, true) => Ok((None, Vec::new())),
            (true, false) => Err("only users who may do everything create robots".to_owned()),
            (false, _) if own.count() >= PER_OWNER => {
                Err(format!("you have {PER_OWNER} tokens: revoke one first"))
            }
            (false, _) => Ok((Some(self.user.to_owned()), self.granted.groups().to_vec())),
        }
    }

    fn new_token(&self, form: &TokenForm, tokens: &TokenList) -> Result<NewAccessToken, String> {
        let (owner, groups) = self.holder(form.is_robot, tokens)?;
        // An empty list would mean all actions.
        if form.actions.is_empty() {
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
            expires: self.expiry(&form.days)?,
            creator: self.user.to_owned(),
        };
        if new.pushes_without_pull() {
            return Err("a push needs the action pull, too".to_owned());
        }
        Ok(new)
    }

    fn expiry(&self, days: &str) -> Result<Option<SystemTime>, String> {
        let most = match self.max_days() {
            None if days.is_empty() => return Ok(None),
            limit => limit.unwrap_or(MAX_DAYS),
        };
        let days = days
            .parse::<u32>()
            .ok()
            .filter(|days| (1..=most).contains(days));
        let days = days.ok_or_else(|| format!("choose 1 to {most} days"))?;
        Ok(Some(self.frame.now + Duration::from_hours(24) * days))
    }

    /// The limit for users of the OIDC provider.
    fn max_days(&self) -> Option<u32> {
        let oidc = self.api.registry.config().ui.oidc.as_ref()?;
        self.user
            .starts_with(OIDC_PREFIX)
            .then_some(oidc.token_days)
    }

    fn visible<'t>(&self, tokens: &'t TokenList) -> Vec<(AccessTokenId, &'t AccessTokenRecord)> {
        let administers = self.granted.administers();
        let visible = tokens.iter().filter(|(_, it)| administers || self.owns(it));
        visible.collect()
    }

    /// The provider may have written the owner's address with other capitals.
    fn owns(&self, record: &AccessTokenRecord) -> bool {
        let oidc = self.api.registry.config().ui.oidc.as_ref();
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
        let (administers, now) = (self.granted.administers(), self.frame.now);
        let mut shown = self.visible(tokens);
        shown.sort_by_key(|(_, record)| {
            Reverse((
                record.is_valid(now.into()),
                self.owns(record),
                record.created,
            ))
        });
        let marks = TokenMarks::of(tokens, now);
        let rows = shown
            .iter()
            .map(|(id, record)| self.row(tokens, *id, record, &marks));
        let ending = rows
            .clone()
            .filter(|row| row.needs_renewal && row.may_renew);
        let status = form_status(problem.as_deref());
        let html = render(&TokensView {
            frame: self.frame,
            ending: ending
                .filter_map(|row| Some((row.name, row.expires?)))
                .collect(),
            rows: rows.skip(from).take(ROWS).collect(),
            previous: (from > 0).then(|| from.saturating_sub(ROWS)),
            next: from.checked_add(ROWS).filter(|next| *next < shown.len()),
            administers,
            max_days: self.max_days(),
            form,
            problem,
        });
        Ok(html_response(
            status,
            self.api.lists.body(html.into_bytes())?,
        ))
    }

    fn row(
        &self,
        tokens: &TokenList,
        id: AccessTokenId,
        record: &AccessTokenRecord,
        marks: &TokenMarks,
    ) -> TokenRow {
        let (token, now) = (record.token.clone(), self.frame.now);
        let status = if record.revoked.is_some() {
            TokenStatus::Revoked
        } else if !record.is_valid(now.into()) {
            TokenStatus::Expired
        } else if tokens.is_orphaned(id) {
            TokenStatus::OwnerRemoved
        } else if marks.to_review.contains(&id) {
            TokenStatus::Restored
        } else {
            TokenStatus::Valid
        };
        let (expires, is_renewed) = (token.expires.map(Into::into), marks.renewed.contains(&id));
        let is_alive = record.revoked.is_none() && !tokens.is_orphaned(id);
        let is_near_end = expires.is_some_and(|end| TokenRow::is_near_end(end, now));
        TokenRow {
            id: id.to_string(),
            // The secret of another user's token would let an administrator act in that user's name.
            may_renew: is_alive && (token.owner.is_none() || self.owns(record)),
            needs_renewal: is_alive && is_near_end && !is_renewed,
            is_renewed,
            name: token.name,
            owner: token.owner,
            creator: token.creator,
            repositories: token.repositories,
            actions: token.actions,
            expires,
            last_used: record.last_used.map(Into::into),
            status,
        }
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
                Self::Refused(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "Try again in a moment",
                    text.to_owned(),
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
