//! Images without a tag in the output of commands: why they still take space.

use anyhow::Result;
use roadstead_config::Config;
use roadstead_content::{UntaggedImage, UsageCounter};
use roadstead_oci::Name;
use roadstead_repository::Hold;
use roadstead_retention::UntaggedDecision;
use roadstead_server::storage;
use roadstead_util::{Age, system_clock};
use serde_json::{Value, json};

use crate::{output, progress};

async fn list(config: &Config) -> Result<Vec<(Name, UntaggedImage)>> {
    progress::step("listing the images without a tag");
    let store = progress::metered(storage::open_unclaimed(config).await?);
    Ok(UsageCounter::of_one_listing(store)
        .await?
        .list_untagged(config)
        .await?)
}

fn describe(hold: Hold) -> String {
    match hold {
        Hold::Restorable(left) => format!("untagged, and restorable for another {}", Age(left)),
        Hold::InUse(left) => format!("untagged, and in use for another {}", Age(left)),
        Hold::Attached => "attached to an image in another repository".to_owned(),
        Hold::Damage => "untagged, and kept: damaged content may need it".to_owned(),
        Hold::Released => "untagged, and left to the garbage collection".to_owned(),
        _ => "untagged".to_owned(),
    }
}

/// Prints a line for each untagged image in the storage.
pub(crate) async fn print_all(config: &Config) -> Result<()> {
    for (name, image) in list(config).await? {
        output::line(format!(
            "{name}@{}: {}",
            image.digest,
            describe(image.state)
        ))?;
    }
    Ok(())
}

/// An object for each untagged image in the storage.
pub(crate) async fn objects(config: &Config) -> Result<Value> {
    let now = system_clock()();
    let objects = list(config).await?.into_iter().map(|(name, image)| {
        let (state, left) = match image.state {
            Hold::Restorable(left) => ("restorable", Some(left)),
            Hold::InUse(left) => ("inuse", Some(left)),
            Hold::Attached => ("attached", None),
            Hold::Damage => ("damage", None),
            Hold::Released => ("released", None),
            _ => ("unused", None),
        };
        json!({
            "repository": name,
            "digest": image.digest,
            "state": state,
            "pushed": image.pushed.and_then(output::rfc3339),
            "until": left.and_then(|left| output::rfc3339(now.checked_add(left)?)),
        })
    });
    Ok(objects.collect())
}

/// The lines of a preview. As JSON, only the images that go, with the tags under which they can be restored.
pub(crate) fn previewed(name: &str, decided: &[UntaggedDecision], json: bool) -> String {
    let line = |decision: &UntaggedDecision| {
        let digest = &decision.image.digest;
        match (&decision.removal, json) {
            (None, true) => String::new(),
            (None, false) => format!("{name}@{digest}: {}\n", describe(decision.image.state)),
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
