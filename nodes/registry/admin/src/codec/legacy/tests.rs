//! These bytes are those of earlier releases: add cases, and never edit one.

use roadstead_metadata_client::{AccessTokenCommand, AccessTokens, encode_access_tokens};
use roadstead_mirror::MirrorCommand;
use roadstead_storage_driver::layout::own::COLLECT_REQUEST;
use roadstead_verify::Repair;

use super::*;
use crate::client::split;
use crate::replies::read_replies;

const ID: &str = "01020304-0506-0708-090a-0b0c0d0e0f10";
const REPAIRS: &str = r#"[{"repair":"rewrite_tag","repository":"a/b","tag":"v1"}]"#;

fn retention(text: &str) -> AdminCommand {
    read_retention(text).unwrap()
}

fn repair() -> AdminCommand {
    AdminCommand::Repair(vec![Repair::RewriteTag {
        repository: "a/b".parse().unwrap(),
        tag: "v1".to_owned(),
    }])
}

fn status() -> AdminCommand {
    AdminCommand::Mirror(MirrorCommand::Status)
}

#[tokio::test]
async fn commands_at_the_socket_keep_their_lines() {
    for (command, line) in [
        (collect(false, false), "collect\n"),
        (collect(false, true), "collect untagged\n"),
        (collect(true, false), "dry\n"),
        (collect(true, true), "dry untagged\n"),
        (AdminCommand::CancelCollection, "cancel\n"),
        (retention("run-with a=4f"), "retention run-with a=4f\n"),
        (
            retention("restore a/b:v1 c"),
            "retention restore a/b:v1 c\n",
        ),
        (repair(), &format!("repair {REPAIRS}\n")),
        (status(), "mirror {\"command\":\"status\"}\n"),
    ] {
        assert_eq!(write_command(&command).unwrap(), line.as_bytes());
        let read = Codec::Legacy.read_command(&mut line.as_bytes()).await;
        assert_eq!(read.unwrap().command, command);
    }
    for line in ["\n", "collect all\n", "cancel it\n", "retention\n"] {
        let read = Codec::Legacy.read_command(&mut line.as_bytes()).await;
        assert_eq!(read.unwrap().command, AdminCommand::Unknown, "{line}");
    }
}

#[tokio::test]
async fn an_import_keeps_its_line() {
    let line = "import {\"staging_key\":\"import.4f\",\"list\":{\"start\":7,\"end\":90},\"overwrite\":false}\n";
    let read = Codec::Legacy.read_command(&mut line.as_bytes()).await;
    assert_eq!(
        write_command(&read.unwrap().command).unwrap(),
        line.as_bytes()
    );
}

#[tokio::test]
async fn tokens_travel_in_frames() {
    let change = AccessTokenCommand::Use { ids: Vec::new() };
    let content = encode_command(&Command::AccessTokens(change.clone())).unwrap();
    let length = [0, 0, 0, u8::try_from(content.len()).unwrap()];
    for (command, bytes) in [
        (AdminCommand::ReadTokens, vec![0; 4]),
        (
            AdminCommand::ChangeTokens(Box::new(change)),
            [&length, &*content].concat(),
        ),
    ] {
        assert_eq!(write_command(&command).unwrap(), bytes);
        let read = Codec::Legacy.read_command(&mut &*bytes).await;
        assert_eq!(read.unwrap().command, command);
        let done = write_reply(&command, &AdminReply::End(Ok(())));
        assert!(done.unwrap().is_empty());
    }
    let too_long = Codec::Legacy.read_command(&mut &[1_u8; 4][..]).await;
    assert_eq!(too_long.unwrap_err().to_string(), "the message is too long");
    let tokens = encode_access_tokens(&AccessTokens::default()).unwrap();
    let bytes = frame(&tokens).unwrap();
    let written = write_reply(
        &AdminCommand::ReadTokens,
        &AdminReply::Tokens(tokens.clone()),
    );
    assert_eq!(written.unwrap(), bytes);
    let mut read = None;
    let mut on_reply = |reply| {
        read = Some(reply);
        Ok(())
    };
    read_replies(
        Codec::Legacy,
        &AdminCommand::ReadTokens,
        &mut &*bytes,
        &mut on_reply,
    )
    .await
    .unwrap();
    assert_eq!(read, Some(AdminReply::Tokens(tokens)));
}

#[test]
fn commands_in_the_store_keep_their_fields() {
    let repairs = format!(r#""dry_run":true,"untagged":false,"repairs":{REPAIRS}"#);
    for (command, fields) in [
        (collect(false, true), r#""dry_run":false,"untagged":true"#),
        (collect(true, false), r#""dry_run":true,"untagged":false"#),
        (
            retention("list"),
            r#""dry_run":true,"untagged":false,"retention":"list""#,
        ),
        (repair(), &repairs),
    ] {
        let text = format!(r#"{{"id":"{ID}",{fields}}}"#);
        assert_eq!(read_and_written(&text), command);
    }
    let later = format!(r#"{{"id":"{ID}","dry_run":false,"untagged":false,"retention":"new"}}"#);
    let (_, later) = files::read(&COLLECT_REQUEST, later.as_bytes()).unwrap();
    assert_eq!(later.command, AdminCommand::Unknown);
}

fn read_and_written(text: &str) -> AdminCommand {
    let (id, envelope) = files::read(&COLLECT_REQUEST, text.as_bytes()).unwrap();
    assert_eq!(files::write(id, &envelope).unwrap().1, text.as_bytes());
    envelope.command
}

/// If a sentence for operators changes, this module needs a copy of the former one.
#[test]
fn replies_keep_their_lines() {
    let digest = format!("sha256:{}", "4f".repeat(32));
    let collection = [
        "a/b: manifest eligible for deletion: # (no tag (any more))",
        "a/b: layer link eligible for deletion: # (unused)",
        "blob eligible for deletion: # (unused)",
        "\n3 blobs marked, 2 blobs and 1 manifests eligible for deletion",
        "waiting 7 s; content that clients request in this time stays",
        "removing 2; 1 are needed again",
        "2 removed, 4 bytes freed",
        "done",
        "failed: the collection was cancelled",
    ];
    let tags = [
        "settings of the registry: a=4f",
        "a/b:v1 removed: rule 1: too old for it",
        "a/b@# removed: old; it can be restored as a/b:v0",
        "1 tag removed; it can be restored for 1d 6h",
        "2 tags removed; they can be restored for 0s",
        "a/b:v1 restored: #",
        "a/b:v1 not restored: a: b",
        "a/b@# is not in the registry",
        "2 images marked as in use for 30d",
    ];
    let json = [
        r#"{"reply":"done"}"#,
        r#"{"reply":"failed","reason":"full"}"#,
    ];
    for (command, lines) in [
        (collect(false, false), &collection[..]),
        (retention("list"), &tags),
        (status(), &json),
    ] {
        for line in lines {
            let line = line.replace('#', &digest) + "\n";
            let reply = read_reply(&command, line.trim()).expect(&line);
            assert_eq!(write_reply(&command, &reply).unwrap(), line.as_bytes());
        }
    }
    let accepted = "the registry that serves the storage has heard it";
    assert_eq!(Codec::Legacy.read_reply(&repair(), accepted.into()), None);
}

#[test]
fn long_commands_are_split() {
    let command = retention(&format!("mark{}", " a/b:v1".repeat(301)));
    let parts = split(command);
    assert_eq!(parts.len(), 3);
    assert_eq!(parts[2], retention("mark a/b:v1"));
}

#[test]
fn commands_for_retention_are_sent_as_text() {
    for text in [
        "run-with immutable=4f,retention.rules=0b",
        "list",
        "restore team/app:v1 team/other",
        "mark team/app:v1",
    ] {
        assert_eq!(
            write_command(&retention(text)).unwrap(),
            format!("retention {text}\n").as_bytes()
        );
    }
    for text in ["", "restore Team/app", "restore a:-", "run", "run-with"] {
        assert!(read_retention(text).is_none(), "{text}");
    }
}

#[test]
fn a_request_file_names_the_requester_of_the_web_ui() {
    let requester = r#"{"user":"ann","address":"192.0.2.1:4000","request":"7"}"#;
    let text = format!(
        r#"{{"id":"{ID}","dry_run":true,"untagged":false,"retention":"list","requester":{requester}}}"#
    );
    assert_eq!(read_and_written(&text), retention("list"));
}
