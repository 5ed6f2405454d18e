//! These bytes are those of earlier releases: add cases, and never edit one.

use roadstead_mirror::MirrorCommand;
use roadstead_storage_driver::layout::own::{COLLECT, MIRROR_REQUESTS};

use super::*;

const ID: &str = "01020304-0506-0708-090a-0b0c0d0e0f10";

fn request(fields: &str) -> String {
    format!(r#"{{"id":"{ID}",{fields}}}"#)
}

fn command_in(path: &StorePath, content: &str) -> AdminCommand {
    let (id, envelope) = read(path, content.as_bytes()).unwrap();
    assert_eq!(id.to_string(), ID);
    envelope.command
}

#[test]
fn a_collection_keeps_its_bytes() {
    for (fields, dry_run, delete_untagged) in [
        (r#""dry_run":false,"untagged":true"#, false, true),
        (r#""dry_run":true,"untagged":false"#, true, false),
        (
            r#""dry_run":false,"untagged":false,"requester":{"user":"ann","address":"192.0.2.1:4000","request":"7"}"#,
            false,
            false,
        ),
    ] {
        let text = request(fields);
        let options = CollectOptions {
            dry_run,
            delete_untagged,
        };

        let (id, envelope) = read(&COLLECT_REQUEST, text.as_bytes()).unwrap();
        assert_eq!(envelope.command, AdminCommand::Collect(options));
        assert_eq!(
            write_collection(id, options, envelope.requester).unwrap(),
            text.as_bytes()
        );
    }
}

#[test]
fn moved_commands_for_retention_are_read() {
    let command = |text: &str| {
        let fields = format!(r#""dry_run":true,"untagged":false,"retention":"{text}""#);
        command_in(&COLLECT_REQUEST, &request(&fields))
    };
    let tags = ["team/app:v1", "team/other"].map(|tag| tag.parse().unwrap());

    for (text, expected) in [
        (
            "run-with immutable=4f,retention.rules=0b",
            RetentionCommand::Run("immutable=4f,retention.rules=0b".parse().unwrap()),
        ),
        ("list", RetentionCommand::List),
        (
            "restore team/app:v1 team/other",
            RetentionCommand::Restore(tags.into()),
        ),
        (
            "mark team/app:v1",
            RetentionCommand::Mark(vec!["team/app:v1".parse().unwrap()]),
        ),
    ] {
        assert_eq!(command(text), AdminCommand::Retention(expected));
    }
    for text in [
        "",
        "new",
        "restore Team/app",
        "restore a:-",
        "run",
        "run-with",
    ] {
        assert_eq!(command(text), AdminCommand::Unknown, "{text}");
    }
}

#[test]
fn moved_repairs_imports_and_commands_for_mirrors_are_read() {
    let repairs = r#""dry_run":true,"untagged":false,"repairs":[{"repair":"rewrite_tag","repository":"a/b","tag":"v1"}]"#;
    let repair = Repair::RewriteTag {
        repository: "a/b".parse().unwrap(),
        tag: "v1".to_owned(),
    };
    assert_eq!(
        command_in(&COLLECT_REQUEST, &request(repairs)),
        AdminCommand::Repair(vec![repair])
    );

    let batch = r#"{"staging_key":"import.4f","list":{"start":7,"end":90},"overwrite":false}"#;
    let import = command_in(&COLLECT.join(&format!("import-{ID}")).unwrap(), batch);
    assert_eq!(
        import,
        AdminCommand::Import(serde_json::from_str(batch).unwrap())
    );

    let status = command_in(
        &MIRROR_REQUESTS.join(ID).unwrap(),
        r#"{"command":"status"}"#,
    );
    assert_eq!(status, AdminCommand::Mirror(MirrorCommand::Status));
}
