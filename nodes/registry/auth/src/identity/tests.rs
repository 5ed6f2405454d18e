//! Valid and invalid tokens of this registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proptest::prelude::*;

use super::*;

const NOW: u64 = 1_893_456_000;

/// For one key and realm, at a time that the test changes.
fn identities(key: u8, realm: &str) -> (TokenIssuer, Arc<AtomicU64>) {
    let now = Arc::new(AtomicU64::new(NOW));
    let clock = Arc::clone(&now);
    let clock: Clock =
        Arc::new(move || UNIX_EPOCH + Duration::from_secs(clock.load(Ordering::Relaxed)));
    let key = TokenKey::from([key; 32]);
    (TokenIssuer::new(key.into(), realm, clock), now)
}

fn hash(cost: u32) -> StoredHash {
    StoredHash::dummy(cost)
}

fn is_valid(it: &TokenIssuer, token: &str, stored: Option<&StoredHash>) -> bool {
    let stored = stored.map(|stored| stored.as_str().as_bytes());
    read(token.as_bytes()).is_some_and(|claimed| it.is_valid(&claimed, stored, it.now()))
}

#[test]
fn a_token_identifies_its_user() {
    let (it, _) = identities(1, "realm");
    let ann = it.issue(Some(("ann", &hash(4))));
    let claimed = read(ann.token.as_bytes()).unwrap();
    assert_eq!(claimed.subject, TokenSubject::User("ann".to_owned()));
    assert!(is_valid(&it, &ann.token, Some(&hash(4))));
    let anonymous = it.issue(None);
    let claimed = read(anonymous.token.as_bytes()).unwrap();
    assert_eq!(claimed.subject, TokenSubject::Anonymous);
    assert!(is_valid(&it, &anonymous.token, None));
    assert_eq!(ann.issued_at, UNIX_EPOCH + Duration::from_secs(NOW));
    assert_eq!(ann.expires_in, Duration::from_mins(5));
    assert!(!format!("{ann:?} {it:?}").contains(&ann.token));
}

#[test]
fn a_token_is_invalid_after_expiry_or_a_change_of_the_password() {
    let (it, now) = identities(1, "realm");
    let ann = it.issue(Some(("ann", &hash(4)))).token;
    assert!(!is_valid(&it, &ann, None), "no such user any more");
    assert!(!is_valid(&it, &ann, Some(&hash(5))), "another password");
    for (at, good) in [
        (NOW - 60, true),
        (NOW - 61, false),
        (NOW + 299, true),
        (NOW + 300, false),
    ] {
        now.store(at, Ordering::Relaxed);
        assert_eq!(is_valid(&it, &ann, Some(&hash(4))), good, "{at}");
    }
}

#[test]
fn only_nodes_with_the_same_key_accept_a_token() {
    let (one, _) = identities(1, "realm");
    let token = one.issue(None).token;
    assert!(is_valid(&identities(1, "realm").0, &token, None));
    assert!(!is_valid(&identities(2, "realm").0, &token, None));
    assert!(!is_valid(&identities(1, "other").0, &token, None));
}

/// The key may be public: `http.secret` of a sample configuration.
#[test]
fn the_signing_key_alone_cannot_forge_a_user_s_token() {
    let (it, _) = identities(1, "realm");
    let forged = |stored: &StoredHash| it.issue(Some(("ann", stored))).token;
    let stored: StoredHash = hash(6);
    assert!(!is_valid(&it, &forged(&hash(4)), Some(&stored)));
    // An anonymous token cannot be turned into a user's.
    let mut bytes = URL_SAFE_NO_PAD.decode(it.issue(None).token).unwrap();
    bytes[0] = USER;
    let token = URL_SAFE_NO_PAD.encode(&bytes);
    assert!(!is_valid(&it, &token, Some(&stored)) && !is_valid(&it, &token, None));
}

#[test]
fn a_change_of_any_bit_invalidates_a_token() {
    let (it, _) = identities(1, "realm");
    let stored = hash(4);
    let bytes = URL_SAFE_NO_PAD
        .decode(it.issue(Some(("ann", &stored))).token)
        .unwrap();
    for bit in 0..bytes.len() * 8 {
        let mut forged = bytes.clone();
        forged[bit / 8] ^= 1 << (bit % 8);
        let token = URL_SAFE_NO_PAD.encode(&forged);
        assert!(!is_valid(&it, &token, Some(&stored)), "bit {bit}");
        assert!(!is_valid(&it, &token, None), "bit {bit}");
    }
}

proptest! {
    #[test]
    fn no_token_panics(text in any::<Vec<u8>>(), bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let (it, _) = identities(1, "realm");
        let encoded = URL_SAFE_NO_PAD.encode(bytes);
        for token in [text.as_slice(), encoded.as_bytes()] {
            let good = read(token).is_some_and(|claimed| it.is_valid(&claimed, Some(b"hash"), it.now()));
            prop_assert!(!good);
        }
    }
}
