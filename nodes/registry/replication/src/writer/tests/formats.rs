//! The fields that later releases have added to the records and the feed.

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
    assert_frozen::<Request>(r#"{"fetch":{"repository":"team/app","references":["v1"]}}"#);
}
