//! The fields that later releases have added to the records and the feed.

use roadstead_commands::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

fn assert_frozen<T: Serialize + DeserializeOwned>(golden: &str) {
    let read: T = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), golden.trim_end());
}

#[test]
fn push_times_uses_and_fetches_have_frozen_formats() {
    assert_frozen::<Record>(include_str!(
        "../../../tests/golden/replication-record-2.json"
    ));
    assert_frozen::<Record>(include_str!(
        "../../../tests/golden/replication-record-3.json"
    ));
    assert_frozen::<FeedPage>(include_str!(
        "../../../tests/golden/replication-feed-2.json"
    ));
    assert_frozen::<FeedPage>(include_str!(
        "../../../tests/golden/replication-feed-3.json"
    ));
    assert_frozen::<Record>(include_str!(
        "../../../tests/golden/replication-record-4.json"
    ));
    assert_frozen::<FeedPage>(include_str!(
        "../../../tests/golden/replication-feed-4.json"
    ));
    assert_frozen::<Request>(r#"{"fetch":{"repository":"team/app","references":["v1"]}}"#);
}

#[tokio::test]
async fn a_pending_removal_names_the_platforms_of_an_index_that_is_collected() {
    use roadstead_storage_driver::layout;
    let golden = include_str!("../../../tests/golden/replication-notes-2.json");
    assert_frozen::<Vec<PendingChange>>(golden);
    let (store, (name, _), index) = (store(), latest(), image("index").digest);
    let (writer, _leading) = leader(&store).await;
    write(&writer, "index", true).await;
    Box::pin(writer.record_pending()).await.unwrap();

    for path in [layout::repository(&name), layout::blob_data(&index)] {
        store.remove(&path).await.unwrap();
    }
    let changes: Vec<_> =
        serde_json::from_str(&golden.replace(&"a".repeat(64), index.hex())).unwrap();
    roadstead_journal::Journal::save(&*store, &changes)
        .await
        .unwrap();
    Box::pin(writer.record_pending()).await.unwrap();
    let key = index.to_string().parse().unwrap();
    let parts = writer.site.records.get(&name, &key).parts;
    assert_eq!(
        parts,
        [format!("sha256:{}", "b".repeat(64))
            .parse::<Digest>()
            .unwrap()]
    );
}
