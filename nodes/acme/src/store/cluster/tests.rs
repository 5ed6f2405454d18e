//! Processes with the same key, during a change of the secret, and with a wrong key.

use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_util::system_clock;

use super::*;

fn metadata() -> Arc<dyn Metadata> {
    Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap())
}

/// A process with the current secret, and perhaps the previous one.
fn store(metadata: &Arc<dyn Metadata>, secrets: &[&str]) -> ClusterStore {
    let (hosts, metadata) = (["a.example".to_owned()], Arc::clone(metadata));
    let (secret, previous) = (
        secrets[0].as_bytes(),
        secrets.get(1).map(|it| it.as_bytes()),
    );
    ClusterStore::new(metadata, secret, previous, "https://ca", &hosts).unwrap()
}

fn document(tries: u32) -> AcmeDocument {
    AcmeDocument {
        tries,
        ..AcmeDocument::default()
    }
}

/// Starts and stops a process, which writes a document if there is one, or else a rewrite if that is due. Returns the
/// document that it has found.
async fn run(metadata: &Arc<dyn Metadata>, secrets: &[&str], writes: Option<u32>) -> Option<u32> {
    let store = store(metadata, secrets);
    let seen = store.refresh(0).await.unwrap();
    let found = seen.document.map(|document| document.tries);
    let rewrite = found.filter(|_| seen.key_change == KeyChange::NeedsRewrite);
    if let Some(tries) = writes.or(rewrite) {
        let term = seen.lease.unwrap();
        store.write(term, &document(tries)).await.unwrap();
    }
    store.leave().await;
    found
}

/// Whether a process that reads the main record alone, decrypts the state.
async fn opens_directly(metadata: &Arc<dyn Metadata>, secret: &str) -> bool {
    let ClusterStore { records, keys, .. } = store(metadata, &[secret]);
    let sealed = records.read(keys.main).await.unwrap().unwrap();
    keys.current.open(&keys.main.0, &sealed).is_ok()
}

#[tokio::test]
async fn processes_share_the_document_and_know_whether_all_have_adopted_it() {
    let metadata = metadata();
    let (first, second) = (store(&metadata, &["one"]), store(&metadata, &["one"]));
    let lease = first.refresh(0).await.unwrap().lease.unwrap();
    assert_eq!(second.refresh(0).await.unwrap().lease, None);
    let version = first.write(lease, &document(7)).await.unwrap();
    assert_eq!(first.refresh(version).await.unwrap().unaware, 1);
    let seen = second.refresh(0).await.unwrap();
    assert_eq!(seen.document.unwrap().tries, 7);
    let seen = second.refresh(seen.version).await.unwrap();
    assert!(seen.document.is_none());
    assert_eq!(first.refresh(version).await.unwrap().unaware, 0);
    let refused = second.write(lease + 1, &document(8)).await;
    assert!(matches!(refused, Err(DocumentStoreError::Fenced)));
    first.leave().await;
    assert!(second.refresh(version).await.unwrap().lease.is_some());
}

#[tokio::test]
async fn the_state_follows_a_change_of_the_secret() {
    let metadata = metadata();
    run(&metadata, &["old"], Some(1)).await;
    assert_eq!(run(&metadata, &["new", "old"], Some(2)).await, Some(1));
    assert!(opens_directly(&metadata, "old").await);
    assert_eq!(run(&metadata, &["old"], Some(3)).await, Some(2));
    assert_eq!(run(&metadata, &["new"], None).await, Some(3));
    assert_eq!(run(&metadata, &["new", "old"], Some(4)).await, Some(3));
    assert!(opens_directly(&metadata, "new").await);
    assert_eq!(run(&metadata, &["old"], None).await, None);
    assert_eq!(run(&metadata, &["new"], None).await, Some(4));
}

#[tokio::test]
async fn a_second_change_may_begin_while_the_first_previous_secret_is_still_set() {
    let metadata = metadata();
    run(&metadata, &["b", "a"], Some(1)).await;
    assert!(opens_directly(&metadata, "a").await);
    assert_eq!(run(&metadata, &["c", "b"], None).await, Some(1));
    assert!(opens_directly(&metadata, "b").await);
    assert_eq!(run(&metadata, &["c"], None).await, Some(1));
    assert!(opens_directly(&metadata, "c").await);
}

#[tokio::test]
async fn mistyped_or_swapped_secrets_neither_lock_out_others_nor_leak_the_new_key() {
    let metadata = metadata();
    run(&metadata, &["old"], Some(1)).await;
    run(&metadata, &["new", "old"], None).await;
    assert_eq!(run(&metadata, &["new", "odl"], Some(2)).await, Some(1));
    assert_eq!(run(&metadata, &["old", "new"], Some(3)).await, Some(2));
    assert!(opens_directly(&metadata, "old").await);
    assert_eq!(run(&metadata, &["new"], None).await, Some(3));
    assert_eq!(run(&metadata, &["old"], None).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_undecryptable_document_is_replaced_only_when_no_process_has_its_key() {
    let metadata = metadata();
    run(&metadata, &["old"], Some(7)).await;
    // A process with another key works at once, in a record that others with its key share.
    assert_eq!(run(&metadata, &["new"], Some(8)).await, None);
    let new = store(&metadata, &["new"]);
    let seen = new.refresh(0).await.unwrap();
    assert_eq!(seen.document.unwrap().tries, 8);
    let adopted = seen.version;

    let old = store(&metadata, &["old"]);
    let seen = old.refresh(0).await.unwrap();
    assert!(seen.lease.is_some(), "the other process does not keep it");
    assert_eq!(seen.document.unwrap().tries, 7);
    tokio::time::advance(ALL_SEEN_WITHIN).await;
    assert_eq!(
        new.refresh(adopted).await.unwrap().key_change,
        KeyChange::Waiting
    );
    old.leave().await;
    let seen = new.refresh(adopted).await.unwrap();
    assert_eq!(seen.key_change, KeyChange::Waiting, "others refresh seldom");

    tokio::time::advance(ALL_SEEN_WITHIN).await;
    let seen = new.refresh(adopted).await.unwrap();
    assert_eq!(seen.key_change, KeyChange::NeedsRewrite);
    let adopted = new.write(seen.lease.unwrap(), &document(8)).await.unwrap();
    assert_eq!(
        new.refresh(adopted).await.unwrap().key_change,
        KeyChange::None
    );
    assert!(opens_directly(&metadata, "new").await);
    assert_eq!(new.records.read(new.keys.spare()).await.unwrap(), None);
}

#[test]
fn other_names_are_another_record() {
    let record = |directory, names: &[&str]| {
        let hosts: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        RecordKeys::new(b"secret", None, directory, &hosts)
            .unwrap()
            .main
    };
    let one = record("https://ca", &["a", "b"]);
    assert_eq!(one, record("https://ca", &["a", "b"]));
    assert_ne!(one, record("https://ca", &["a"]));
    assert_ne!(one, record("https://other", &["a", "b"]));
}
