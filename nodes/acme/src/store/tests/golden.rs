//! Every later release must read the stored state. Add a file for each version of the format; never edit one.

use roadstead_metadata_client::RecordId;

use super::super::encryption::Seal;
use super::super::keys::RecordKeys;
use super::super::*;
use crate::document::{ChallengeResponse, PendingOrder};

/// `tests/golden/file-1.txt`: `cachefile` with one line.
const FILE: &str = include_str!("../../../tests/golden/file-1.txt");

/// `tests/golden/sealed-1.txt`: the same state, encrypted for the metadata service.
const SEALED: &str = include_str!("../../../tests/golden/sealed-1.txt");

/// `tests/golden/handover-1.txt`: all records after the first pass of a change of the secret.
const HANDOVER: &str = include_str!("../../../tests/golden/handover-1.txt");

fn bytes(hex: &str) -> Vec<u8> {
    let digit = |at| u8::from_str_radix(hex.get(at..at + 2).unwrap(), 16).unwrap();
    (0..hex.trim_end().len()).step_by(2).map(digit).collect()
}

fn document() -> AcmeDocument {
    AcmeDocument {
        directory: "https://ca.example/directory".to_owned(),
        account: Some(serde_json::json!({"id": "https://ca.example/account/1"})),
        order: Some(PendingOrder {
            url: "https://ca.example/order/2".to_owned(),
            hosts: vec!["registry.example".to_owned()],
            key: "a key in PEM".to_owned(),
        }),
        challenges: vec![ChallengeResponse {
            host: "registry.example".to_owned(),
            token: "token".to_owned(),
            authorization: "token.thumbprint".to_owned(),
        }],
        certificate: Some(IssuedCertificate {
            chain: "a chain in PEM".to_owned(),
            key: "its key in PEM".to_owned(),
            not_before: 1_790_000_000,
            not_after: 1_797_776_000,
            renew_at: 1_795_000_000,
        }),
        tries: 3,
        not_before: 1_794_000_000,
        under_way: true,
        failure: Some("the authority was away".to_owned()),
    }
}

#[tokio::test]
async fn the_format_of_cachefile_is_unchanged() {
    let home = tempfile::tempdir().unwrap();
    let kept = home.path().join("kept");
    std::fs::write(&kept, FILE).unwrap();
    let seen = DocumentFile::open(&kept).unwrap().refresh(0).await.unwrap();
    assert!(seen.document == Some(document()) && seen.version == 1);
    let fresh = home.path().join("fresh");
    std::fs::write(&fresh, "").unwrap();
    let store = DocumentFile::open(&fresh).unwrap();
    let lease = store.refresh(0).await.unwrap().lease.unwrap();
    store.write(lease, &document()).await.unwrap();
    assert_eq!(std::fs::read_to_string(&fresh).unwrap(), FILE);
}

#[test]
fn the_encrypted_state_can_be_decrypted() {
    let seal = Seal::new(b"a secret of the cluster").unwrap();
    let opened = seal.open(&RecordId([7; 16]).0, &bytes(SEALED)).unwrap();
    let read: AcmeDocument = serde_json::from_slice(&opened).unwrap();
    assert!(read == document());
}

#[test]
fn a_copy_with_a_handover_record_opens_with_either_secret() {
    let copy = SealedRecords::decode(&bytes(HANDOVER)).unwrap();
    let open = |secret: &str| {
        let keys = RecordKeys::new(secret.as_bytes(), None, "https://ca", &["a".to_owned()]);
        keys.unwrap().open_copy(&copy)
    };
    assert_eq!(open("old").unwrap(), b"state");
    assert_eq!(open("new").unwrap(), b"state");
    assert_eq!(open("other"), None);
}
