//! The content of `collect/asked`: a plain collection, whose response equal requests share.

use roadstead_repository::CollectOptions;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{AdminCommand, Envelope, Requester};

/// A further field may change the meaning, so such a file requests no collection.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SharedRequest {
    id: Uuid,
    dry_run: bool,
    untagged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    requester: Option<Requester>,
}

pub(super) fn encode(
    id: Uuid,
    options: CollectOptions,
    requester: Option<Requester>,
) -> std::io::Result<Vec<u8>> {
    let request = SharedRequest {
        id,
        dry_run: options.dry_run,
        untagged: options.delete_untagged,
        requester,
    };
    Ok(serde_json::to_vec(&request)?)
}

pub(super) fn decode(content: &[u8]) -> Option<(Uuid, Envelope)> {
    let request: SharedRequest = serde_json::from_slice(content).ok()?;
    let command = AdminCommand::Collect(CollectOptions {
        dry_run: request.dry_run,
        delete_untagged: request.untagged,
    });
    Some((request.id, Envelope::new(command, request.requester)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(fields: &str) -> String {
        format!(r#"{{"id":"01020304-0506-0708-090a-0b0c0d0e0f10",{fields}}}"#)
    }

    /// These bytes are those of a release: add cases, and never edit one.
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

            let (id, envelope) = decode(text.as_bytes()).unwrap();
            assert_eq!(envelope.command, AdminCommand::Collect(options));
            assert_eq!(
                encode(id, options, envelope.requester).unwrap(),
                text.as_bytes()
            );
        }
    }

    #[test]
    fn a_file_with_another_command_requests_no_collection() {
        let text = request(r#""dry_run":true,"untagged":false,"retention":"list""#);
        assert!(decode(text.as_bytes()).is_none());
    }
}
