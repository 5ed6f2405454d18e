use super::*;
use crate::AdminCommand;

/// One command, and then its replies.
const COLLECT_NOW: &str = include_str!("../../tests/golden/collect-now-1.jsonl");

#[tokio::test]
async fn commands_keep_their_bytes() {
    let files = [
        include_str!("../../tests/golden/commands-1.jsonl"),
        include_str!("../../tests/golden/undo-commands-1.jsonl"),
        include_str!("../../tests/golden/replication-commands-1.jsonl"),
        include_str!("../../tests/golden/check-mailbox-1.jsonl"),
    ];
    let commands = files.into_iter().flat_map(str::lines);

    for text in commands.chain(COLLECT_NOW.lines().take(1)) {
        let read = read_command(&mut text.as_bytes()).await.unwrap();
        assert_eq!(
            line(&read).unwrap(),
            format!("{text}\n").as_bytes(),
            "{text}"
        );
    }
}

#[test]
fn replies_keep_their_bytes() {
    let files = [
        include_str!("../../tests/golden/replies-1.jsonl"),
        include_str!("../../tests/golden/undo-replies-1.jsonl"),
        include_str!("../../tests/golden/replication-replies-1.jsonl"),
    ];
    let replies = files.into_iter().flat_map(str::lines);

    for text in replies.chain(COLLECT_NOW.lines().skip(1)) {
        let read = read_reply(text.to_owned());
        assert_eq!(
            line(&read).unwrap(),
            format!("{text}\n").as_bytes(),
            "{text}"
        );
    }
}

#[tokio::test]
async fn an_unknown_option_is_not_ignored() {
    let line = r#"{"command":{"collect":{"dry_run":false,"delete_untagged":true,"only":"a/b"}}}"#;
    let read = read_command(&mut line.as_bytes()).await;
    assert_eq!(read.unwrap().command, AdminCommand::Unknown);
}
