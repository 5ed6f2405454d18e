//! The part of `roadstead cluster status` about changes of `http.secret` and `auth`, with the next step of each.

use std::time::Duration;

use roadstead_auth::BEARER_TOKEN_LIFETIME;
use roadstead_metadata_client::{LEASE, LEASE_MARGIN, SettingChanges};
use serde_json::{Value, json};

use crate::table::period;

/// One for each change that is under way.
pub(super) fn paragraphs(changes: &SettingChanges) -> impl Iterator<Item = String> {
    secret(changes).into_iter().chain(auth(changes))
}

fn secret(changes: &SettingChanges) -> Option<String> {
    if changes.with_previous_secret.is_empty() {
        return None;
    }
    if !changes.without_new_secret.is_empty() {
        return Some(format!(
            "http.secret: all nodes still sign with the previous secret.\nNext: restart with the new secret and http.previoussecret: {}",
            changes.without_new_secret.join(", ")
        ));
    }
    let nodes = changes.with_previous_secret.join(", ");
    let next = if is_safe(changes) {
        format!("It is safe to remove http.previoussecret from: {nodes}")
    } else {
        let uploads = changes.earlier_uploads;
        let tokens = tokens_left(changes).as_secs();
        let uploads = (uploads > 0).then(|| format!("open uploads ({uploads})"));
        let tokens = (tokens > 0).then(|| format!("bearer tokens (for {})", period(tokens)));
        let needs: Vec<String> = uploads.into_iter().chain(tokens).collect();
        format!(
            "Wait before you remove http.previoussecret: {} need it.\nNodes that have it: {nodes}",
            needs.join(" and ")
        )
    };
    Some(format!(
        "http.secret: all nodes sign with the new secret.\n{next}"
    ))
}

fn auth(changes: &SettingChanges) -> Option<String> {
    (!changes.superseded.is_empty()).then(|| {
        format!(
            "auth: the cluster enforces {}. Nodes of another kind are out of service.\nNext: restart with the new section auth: {}",
            changes.authentication,
            changes.superseded.join(", ")
        )
    })
}

/// The time until bearer tokens of the previous secret have expired. A node may sign with that until its lease ends.
fn tokens_left(changes: &SettingChanges) -> Duration {
    let left = |age| (BEARER_TOKEN_LIFETIME + LEASE + LEASE_MARGIN).saturating_sub(age);
    let age = changes.secret_age.map(Duration::from_millis);
    age.map_or(Duration::ZERO, left)
}

fn is_safe(changes: &SettingChanges) -> bool {
    changes.without_new_secret.is_empty()
        && changes.earlier_uploads == 0
        && tokens_left(changes).as_secs() == 0
}

pub(super) fn json(changes: &SettingChanges) -> Value {
    let secret = (!changes.with_previous_secret.is_empty()).then(|| {
        json!({
            "with_previous": changes.with_previous_secret,
            "without_new": changes.without_new_secret,
            "earlier_uploads": changes.earlier_uploads,
            "safe_to_remove_previous": is_safe(changes),
        })
    });
    json!({
        "auth": Some(&changes.authentication).filter(|kind| !kind.is_empty()),
        "other_auth": changes.superseded,
        "http_secret": secret,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_secret_is_needed_until_its_uploads_and_tokens_have_ended() {
        for (seconds, earlier_uploads, next) in [
            (
                10,
                2,
                "open uploads (2) and bearer tokens (for 5m00s) need it",
            ),
            (309, 0, ": bearer tokens (for 1s) need it"),
            (310, 1, ": open uploads (1) need it"),
            (310, 0, "It is safe to remove http.previoussecret from: a:1"),
        ] {
            let changes = SettingChanges {
                with_previous_secret: vec!["a:1".to_owned()],
                secret_age: Some(seconds * 1000),
                earlier_uploads,
                ..SettingChanges::default()
            };
            let text: String = paragraphs(&changes).collect();
            assert!(text.contains(next), "{text}");
            let is_safe = &json(&changes)["http_secret"]["safe_to_remove_previous"];
            assert_eq!(*is_safe, next.contains("safe"));
        }
        assert_eq!(paragraphs(&SettingChanges::default()).count(), 0);
    }
}
