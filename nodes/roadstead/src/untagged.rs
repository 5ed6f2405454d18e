//! Images without a tag in the output of commands: why they still take space.

use std::io::Write as _;

use anyhow::Result;
use roadstead_config::Config;
use roadstead_content::UsageCounter;
use roadstead_jobs::UntaggedDecision;
use serde_json::json;

use crate::wiring::storage;

/// Prints a line for each untagged image in the storage.
pub(crate) async fn print_all(config: &Config) -> Result<()> {
    let counter = UsageCounter::new(storage::open_unclaimed(config).await?);
    let images = counter.list_untagged().await?;
    let mut out = std::io::stdout().lock();
    for (name, image) in images {
        writeln!(out, "{name}@{}: {}", image.digest, image.state)?;
    }
    Ok(())
}

/// The lines of a preview. As JSON, only the images that go, with the tags under which they can be restored.
pub(crate) fn previewed(name: &str, decided: &[UntaggedDecision], json: bool) -> String {
    let line = |decision: &UntaggedDecision| {
        let digest = &decision.image.digest;
        match (&decision.removal, json) {
            (None, true) => String::new(),
            (None, false) => format!("{name}@{digest}: {}\n", decision.image.state),
            (Some(reason), false) => format!("{name}@{digest} would be removed: {reason}\n"),
            (Some(reason), true) => {
                let object = json!({
                    "repository": name,
                    "tag": decision.tag().map(|tag| tag.to_string()),
                    "untagged": true,
                    "digest": digest.as_str(),
                    "decision": "remove",
                    "reason": reason,
                });
                format!("{object}\n")
            }
        }
    };
    let lines: String = decided.iter().map(line).collect();
    if json || lines.is_empty() {
        lines
    } else {
        lines + "\n"
    }
}
