//! Claims and sessions. `tests/cases/web/oidc.rs` has the login at a provider.

use std::time::UNIX_EPOCH;

use roadstead_config::{AccessAction, AccessRule, AccessSettings, IssuerConnection};
use serde_json::{Value, json};

use super::*;
use crate::TokenKey;

pub(super) fn settings(secret: &str) -> OidcSettings {
    OidcSettings {
        issuer: "https://id.example".parse().unwrap(),
        name: String::new(),
        client_id: "registry".to_owned(),
        client_secret: secret.to_owned().into(),
        connection: IssuerConnection::default(),
        client_auth: None,
        asks_user_info: true,
        scopes: Vec::new(),
        user_claim: "email".to_owned(),
        groups_claim: "groups".to_owned(),
        token_days: 30,
    }
}

fn client(secret: &str, hour: u64) -> OidcClient {
    let clock: Clock = Arc::new(move || UNIX_EPOCH + Duration::from_hours(hour));
    let keys = TokenKey::from([1; 32]).into();
    OidcClient::build(settings(secret), &keys, "r", &clock).unwrap()
}

fn rules(user: &str, groups: &[String]) -> AccessRules {
    let rule = AccessRule {
        users: vec![user.to_owned()],
        groups: groups.to_vec(),
        actions: vec![AccessAction::Pull],
        ..AccessRule::default()
    };
    let settings = AccessSettings {
        rules: vec![rule],
        ..AccessSettings::default()
    };
    AccessRules::build(Some(&settings), true).unwrap()
}

fn ann(groups: usize) -> OidcUser {
    OidcUser {
        name: "oidc:ann".to_owned(),
        groups: (0..groups).map(|n| format!("oidc:{n}")).collect(),
        label: None,
    }
}

fn open(rules: &AccessRules, user: OidcUser) -> Result<IssuedToken, OidcError> {
    let client = &client("secret", 0);
    OidcLogin { client, rules }.open_session(&FinishedLogin {
        user,
        then: String::new(),
        groups: GroupsAnswer::Known(String::new()),
    })
}

#[test]
fn rules_for_users_with_passwords_admit_no_user_of_the_provider() {
    for (user, is_admitted) in [
        ("*", false),
        ("ann", false),
        ("oidc:0", false),
        ("OIDC:ann", false),
        ("oidc:ann", true),
        ("oidc:Ann", true),
        ("oidc:*", true),
    ] {
        assert_eq!(
            open(&rules(user, &[]), ann(1)).is_ok(),
            is_admitted,
            "{user}"
        );
    }
}

#[test]
fn a_session_ends_with_its_time_its_rule_or_the_client_secret() {
    let named = rules("bob", &ann(1).groups);
    let session = open(&named, ann(1000)).unwrap().token;
    let resume =
        |client: &OidcClient, rules: &AccessRules| OidcLogin { client, rules }.resume(&session);
    let granted = resume(&client("secret", 11), &named).unwrap();
    assert_eq!(granted.groups(), ["oidc:0"], "only groups that rules name");
    assert!(resume(&client("secret", 12), &named).is_none());
    assert!(resume(&client("other", 0), &named).is_none());
    assert!(resume(&client("secret", 0), &rules("bob", &[])).is_none());
    let too_many = open(&rules("bob", &ann(1000).groups), ann(1000));
    assert!(matches!(too_many, Err(OidcError::TooManyGroups(_))));
}

#[test]
fn user_info_counts_only_for_the_same_user_and_a_verified_address() {
    let user = |info: Value| {
        let signed = json!({"sub": "1", "email": "ann", "email_verified": true});
        let mut claims = serde_json::from_value(signed).unwrap();
        user::merge(&mut claims, serde_json::from_value(info).unwrap())?;
        Ok::<_, OidcError>(OidcUser {
            groups: user::groups(&claims, "groups")?.unwrap_or_default(),
            ..OidcUser::named(&claims, &settings("secret"))?
        })
    };
    assert_eq!(user(json!({"sub": "1", "groups": ["0", "1"]})), Ok(ann(2)));
    assert_eq!(user(json!({"sub": "1", "groups": "0"})), Ok(ann(1)));
    for info in [
        json!({"sub": "2"}),
        json!({"sub": "1", "groups": {"0": true}}),
        json!({"sub": "1", "email": "bob"}),
        json!({"sub": "1", "email": "ann", "email_verified": false}),
        json!({"sub": "1", "email": "a\nb", "email_verified": true}),
    ] {
        assert!(user(info.clone()).is_err(), "{info}");
    }
}

#[test]
fn the_verification_of_entra_id_holds_only_for_the_address_beside_it() {
    let is_named = |signed: Value, info: Value| {
        let mut claims = serde_json::from_value(signed).unwrap();
        user::merge(&mut claims, serde_json::from_value(info).unwrap()).unwrap();
        OidcUser::named(&claims, &settings("secret")).is_ok()
    };
    let verified = || json!({"email": "ann", "xms_edov": true});
    assert!(is_named(verified(), json!({"email": "Ann"})));
    assert!(!is_named(verified(), json!({"email": "bob"})));
    assert!(!is_named(
        verified(),
        json!({"email": "ann", "email_verified": false})
    ));
    assert!(!is_named(
        json!({"email": "ann"}),
        json!({"xms_edov": true})
    ));
    assert!(!is_named(
        json!({"email": "ann", "xms_edov": false}),
        json!({})
    ));
}
