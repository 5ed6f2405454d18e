use super::*;

#[tokio::test]
async fn commands_keep_their_bytes() {
    for line in include_str!("../../tests/golden/commands-1.jsonl").split_inclusive('\n') {
        let read = Codec::Json
            .read_command(&mut line.as_bytes())
            .await
            .unwrap();
        assert_eq!(
            Codec::Json.write_command(&read).unwrap(),
            line.as_bytes(),
            "{line}"
        );
    }
}

#[test]
fn restorations_keep_their_bytes() {
    for line in include_str!("../../tests/golden/undo-commands-1.jsonl").lines() {
        let read: Envelope = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line);
    }
    for line in include_str!("../../tests/golden/undo-replies-1.jsonl").lines() {
        let read: AdminReply = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line);
    }
}

#[test]
fn replies_keep_their_bytes() {
    let to = &AdminCommand::Unknown;
    for line in include_str!("../../tests/golden/replies-1.jsonl").split_inclusive('\n') {
        let read = Codec::Json.read_reply(to, line.into()).unwrap();
        assert_eq!(
            Codec::Json.write_reply(to, &read).unwrap(),
            line.as_bytes(),
            "{line}"
        );
    }
}

#[tokio::test]
async fn an_unknown_option_is_not_ignored() {
    let line = r#"{"command":{"collect":{"dry_run":false,"delete_untagged":true,"only":"a/b"}}}"#;
    let read = Codec::Json.read_command(&mut line.as_bytes()).await;
    assert_eq!(read.unwrap().command, AdminCommand::Unknown);
}

#[test]
fn an_immediate_collection_keeps_its_bytes() {
    let mut lines = include_str!("../../tests/golden/collect-now-1.jsonl").lines();
    let command = lines.next().unwrap();
    let read: Envelope = serde_json::from_str(command).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), command);
    let refused = Codec::Legacy.write_command(&read).unwrap_err();
    assert!(matches!(refused.into(), crate::AdminError::Unsupported));
    for line in lines {
        let read: AdminReply = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line);
    }
}
