//! Revokes and renews a token, each after a question.

use roadstead_api::ApiRequest;
use roadstead_metadata_client::AccessTokenRecord;
use roadstead_tokens::{AccessTokenError, NewAccessToken, TokenList};

use super::{MAX_DAYS, TokenMarks, TokenPage};
use crate::handlers::form::Form;
use crate::handlers::{PageResult, html_response, redirect};
use crate::path::PagePath;
use crate::render;
use crate::views::tokens::{TokenQuestion, TokenRow};

const DAY_MILLISECONDS: u64 = 86_400_000;

impl TokenPage<'_> {
    pub(super) async fn revoke(&self, form: &Form) -> PageResult {
        let (id, tokens) = (form.field("revoke"), self.tokens().await?);
        let (_, row) = self.find(&tokens, id, TokenRow::can_be_revoked)?;
        if form.field("sure").is_empty() {
            return Ok(self.question(row, None, None));
        }
        let admin = self.admin();
        admin.revoke(id, None, self.user, self.frame.now).await?;
        Ok(redirect(self.frame, &PagePath::Tokens.to_string()))
    }

    pub(super) async fn renew(&self, request: &ApiRequest, form: &Form) -> PageResult {
        let tokens = self.tokens().await?;
        let (record, row) = self.find(&tokens, form.field("renew"), |row| row.may_renew)?;
        if form.field("sure").is_empty() {
            return Ok(self.question(row, Some(self.usual_days(record)), None));
        }
        let days = form.field("days");
        let is_robot = record.token.owner.is_none();
        let new = self.holder(is_robot, &tokens).and_then(|(owner, groups)| {
            let like =
                NewAccessToken::like(&record.token, self.expiry(days)?, self.user.to_owned());
            Ok(NewAccessToken {
                owner,
                groups,
                ..like
            })
        });
        let created = match new {
            Ok(new) => self.issue(request, new, Some(&row)).await?,
            Err(problem) => Err(problem),
        };
        Ok(created
            .unwrap_or_else(|problem| self.question(row, Some(days.to_owned()), Some(problem))))
    }

    /// A token that the visitor may not see is treated as absent.
    fn find<'t>(
        &self,
        tokens: &'t TokenList,
        id: &str,
        is_fit: impl Fn(&TokenRow) -> bool,
    ) -> Result<(&'t AccessTokenRecord, TokenRow), AccessTokenError> {
        let marks = TokenMarks::of(tokens, self.frame.now);
        let named = self
            .visible(tokens)
            .into_iter()
            .find(|(found, _)| found.to_string() == id);
        let found = named.map(|(id, record)| (record, self.row(tokens, id, record, &marks)));
        let found = found.filter(|(_, row)| is_fit(row));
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
        let most = u64::from(self.max_days().unwrap_or(MAX_DAYS));
        let days = days.or_else(|| self.max_days().map(u64::from));
        days.map(|days| days.min(most).to_string())
            .unwrap_or_default()
    }

    fn question(
        &self,
        row: TokenRow,
        renewal: Option<String>,
        problem: Option<String>,
    ) -> http::Response<axum::body::Body> {
        let status = super::form_status(problem.as_deref());
        let view = TokenQuestion {
            frame: self.frame,
            row,
            renewal,
            max_days: self.max_days(),
            problem,
        };
        html_response(status, render(&view))
    }
}
