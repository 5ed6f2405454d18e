//! The output of `roadstead token list`, as text and as JSON.

use std::time::SystemTime;

use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord, Timestamp};
use roadstead_tokens::{TokenList, TokenOwner};
use roadstead_util::TimeFormat::{Day, Second};
use serde_json::{Value, json};

use crate::table::{Table, or};

pub(super) struct ListedToken<'a> {
    id: AccessTokenId,
    record: &'a AccessTokenRecord,
    state: &'static str,
    /// It came with a restored copy of the storage.
    needs_review: bool,
}

/// By owner and name.
pub(super) fn rows<'a>(
    all: &'a TokenList,
    owner: Option<TokenOwner<'_>>,
    now: SystemTime,
) -> Vec<ListedToken<'a>> {
    let review = all.to_review(now.into());
    let wanted = all
        .iter()
        .filter(|(_, record)| owner.is_none_or(|owner| owner.owns(record)));
    let rows = wanted.map(|(id, record)| ListedToken {
        id,
        record,
        state: state(record, all.is_orphaned(id), now),
        needs_review: review.contains(&id),
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| (&row.record.token.owner, &row.record.token.name, row.id));
    rows
}

pub(super) fn review_notice(rows: &[ListedToken<'_>]) -> Option<String> {
    let doubtful = rows.iter().filter(|row| row.needs_review);
    let lines: Vec<String> = doubtful
        .map(|row| format!("  {}  {}", row.id, row.record.token.name))
        .collect();
    (!lines.is_empty()).then(|| {
        format!(
            "the storage is a restored copy. These tokens are valid, but may have been revoked after the copy was made:\n{}\n\
             Review them, revoke those that must not work, then run: roadstead token reviewed",
            lines.join("\n")
        )
    })
}

pub(super) fn text(rows: &[ListedToken<'_>]) -> String {
    let day = |at: Option<Timestamp>, absent| or(at.map(|at| Day.of(at)), absent);
    // A robot without a scope has its rights from the access rules.
    let scope = |items: &[String], separator| {
        or(
            (!items.is_empty()).then(|| items.join(separator)),
            "by-rules",
        )
    };
    Table::of(rows)
        .left("ID", |it| it.id)
        .left("NAME", |it| &it.record.token.name)
        .left("OWNER", |it| or(it.record.token.owner.as_ref(), "-"))
        .left("STATE", |it| it.state)
        .left("EXPIRES", |it| day(it.record.token.expires, "never"))
        .left("LAST USED", |it| day(it.record.last_used, "-"))
        .left("ACTIONS", |it| scope(&it.record.token.actions, ","))
        .left("REPOSITORIES", |it| {
            scope(&it.record.token.repositories, " ")
        })
        .left("CREATED BY", |it| &it.record.token.creator)
        .text()
}

pub(super) fn json(rows: &[ListedToken<'_>]) -> Value {
    let each = rows.iter().map(|row| {
        let (id, record) = (row.id, row.record);
        let token = &record.token;
        json!({
            "id": id.to_string(),
            "name": token.name,
            "owner": token.owner,
            "state": row.state,
            "needs_review": row.needs_review,
            "repositories": token.repositories,
            "actions": token.actions,
            "created": Second.of(record.created),
            "created_by": token.creator,
            "expires": token.expires.map(|at| Second.of(at)),
            "last_used": record.last_used.map(|at| Day.of(at)),
            "revoked": record.revoked.as_ref().map(|revoked| Second.of(revoked.at)),
            "revoked_by": record.revoked.as_ref().map(|revoked| &revoked.by),
        })
    });
    each.collect()
}

fn state(record: &AccessTokenRecord, is_orphaned: bool, now: SystemTime) -> &'static str {
    if record.revoked.is_some() {
        "revoked"
    } else if !record.is_valid(now.into()) {
        "expired"
    } else if is_orphaned {
        "owner-removed"
    } else {
        "valid"
    }
}
