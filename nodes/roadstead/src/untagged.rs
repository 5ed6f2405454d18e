//! Images without a tag in the output of commands: why they still take space.

use anyhow::Result;
use roadstead_config::Config;
use roadstead_images::UntaggedImage;
use roadstead_oci::Name;
use roadstead_quotas::{FreedBytes, UsageCounter};
use roadstead_repository::{Hold, ImageState};
use roadstead_retention::UntaggedDecision;
use roadstead_server::storage;
use roadstead_util::{Age, day_in_words};
use serde_json::{Value, json};

use crate::table::{Table, size};
use crate::{caller, output, progress};

async fn list(config: &Config) -> Result<Vec<(Name, UntaggedImage)>> {
    progress::step("listing the images without a tag");
    let store = progress::metered(storage::open_unclaimed(config).await?);
    Ok(UsageCounter::of_one_listing(store)
        .await?
        .within(caller::administered())
        .list_untagged(config)
        .await?)
}

fn describe(state: ImageState) -> String {
    match state.hold {
        Hold::Dated(date) => {
            let kind = if state.is_deleted {
                "deleted"
            } else {
                "untagged"
            };
            let hold = if date.is_in_use() {
                "in use"
            } else {
                "restorable"
            };
            format!(
                "{kind}, and {hold} for another {} ({state})",
                Age(date.left())
            )
        }
        Hold::Attached => "attached to an image in another repository".to_owned(),
        Hold::Damage => "untagged, and kept: damaged content may need it".to_owned(),
        Hold::Released => "untagged, and left to the garbage collection".to_owned(),
        _ => "untagged".to_owned(),
    }
}

/// The fields by which all commands describe an image without a tag.
pub(crate) fn state_object(state: ImageState) -> Value {
    let (name, date) = match state.hold {
        Hold::Dated(date) if date.is_in_use() => ("inuse", Some(date)),
        Hold::Dated(date) => ("restorable", Some(date)),
        Hold::Tagged => ("tagged", None),
        Hold::Attached => ("attached", None),
        Hold::Damage => ("damage", None),
        Hold::Released => ("released", None),
        _ => ("unused", None),
    };
    json!({
        "state": name,
        "deleted": state.is_deleted,
        "since": state.since.and_then(|since| output::rfc3339(since.into())),
        "until": date.and_then(|date| output::rfc3339(date.until.into())),
        "because": date.map(|date| date.reason.event),
        "text": state.to_string(),
    })
}

/// How much becomes free when. Empty if no image has a date.
pub(crate) fn schedule_table(schedule: &[FreedBytes]) -> String {
    if schedule.is_empty() {
        return String::new();
    }
    let table = Table::of(schedule)
        .left("FREE FROM", |day| day_in_words(day.from))
        .right("ANY COLLECTION", |day| size(day.garbage))
        .right("WITH -m OR A RULE, IN ALL", |day| {
            size(day.garbage + day.untagged)
        });
    format!("\n\n{}", table.text())
}

pub(crate) fn schedule_objects(schedule: &[FreedBytes]) -> Value {
    let object = |day: &FreedBytes| json!({"from": output::rfc3339(day.from.into()), "garbage": day.garbage, "untagged": day.untagged});
    schedule.iter().map(object).collect()
}

pub(crate) async fn count_schedule(config: &Config) -> Result<Vec<FreedBytes>> {
    progress::step("counting the images without a tag");
    let store = progress::metered(storage::open_unclaimed(config).await?);
    let counter = UsageCounter::of_one_listing(store).await?;
    counter.count().await?;
    Ok(counter.count_untagged(config).await?.schedule)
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
    let objects = list(config).await?.into_iter().map(|(name, image)| {
        let mut object = state_object(image.state);
        object["repository"] = json!(name);
        object["digest"] = json!(image.digest);
        object["pushed"] = json!(image.pushed.and_then(output::rfc3339));
        object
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
                    "tag": decision.tag(),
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
