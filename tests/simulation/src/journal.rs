//! Compares the history of tags with the changes that clients have made.

use std::time::SystemTime;

use roadstead_journal::{Cause, Journal, JournalEntry};
use roadstead_oci::{Digest, Reference};

use crate::client::Client;
use crate::counts::count;
use crate::history::succeeds_in_time;
use crate::image::{ImageId, Tag};
use crate::model::Span;
use crate::site::Site;
use crate::world::{clock, trace};

/// Call it after a round without faults.
pub(crate) async fn check(site: &Site, round: Span) {
    let changes = site.model.borrow().changes_with_entry(round);
    let tolerance = site.model.borrow().tolerance();
    for (tag, image, requested) in changes {
        let earliest = clock::date() - clock::now().saturating_sub(requested) - tolerance;
        if succeeds_in_time(async || has_entry(site, &tag, image, earliest).await).await {
            count("history: has an entry");
        } else {
            let result = image.map_or_else(|| "no image".to_owned(), |image| image.to_string());
            let problem = format!("the history lacks the change of {tag} to {result}");
            trace::violated(&[tag.to_string()], problem);
        }
    }
}

async fn has_entry(site: &Site, tag: &Tag, image: Option<ImageId>, earliest: SystemTime) -> bool {
    let digest = image.map(|image| site.model.borrow().images[image.0].top.digest.clone());
    let repository = tag.repository.to_string().parse().expect("a valid name");
    let name = tag.name.parse().expect("a valid tag");

    let journal = Journal::new(site.cluster.storage.connect());
    let Ok(history) = Box::pin(journal.read(&repository, Some(&name))).await else {
        return false;
    };
    let mut entries = history.of(&Reference::Tag(name)).iter();
    entries.any(|entry| entry.new == digest && SystemTime::from(entry.at) >= earliest)
}

/// The rows of the history, the newest first, for a tag with this image.
async fn rows(site: &Site, tag: &Tag, link: Option<&Digest>) -> Vec<JournalEntry> {
    let repository = tag.repository.to_string().parse().expect("a valid name");
    let name = tag.name.parse().expect("a valid tag");

    let journal = Journal::new(site.cluster.storage.connect());
    let history = Box::pin(journal.read(&repository, Some(&name))).await;
    history.expect("no fault").changes_of(&name, link)
}

/// The history has to end with this change, and to have it once.
pub(crate) async fn check_last_change(
    site: &Site,
    tag: &Tag,
    former: Option<&Digest>,
    new: Option<&Digest>,
) {
    let rows = rows(site, tag, new).await;
    let is_change = |row: &&JournalEntry| {
        row.cause != Cause::Outside && row.old.as_ref() == former && row.new.as_ref() == new
    };

    let last_rows = rows.iter().take_while(is_change).count();
    if last_rows != 1 {
        let problem = format!("the history ends with {last_rows} rows of the change");
        trace::violated(&[tag.to_string()], problem);
    }
}

/// Call it after the last fault: no tag may look as if another program had changed it.
pub(crate) async fn check_tags_are_explained(site: &Site) {
    let tags = site.model.borrow().attempts.tags();
    for tag in tags {
        let is_explained = async || {
            let image = Client::behind_balancer(site).resolve(&tag).await;
            let rows = rows(site, &tag, image.as_ref().map(|image| &image.top.digest)).await;
            let may_lack_record = image.is_none() && site.model.borrow().was_full;
            may_lack_record || rows.first().is_none_or(|row| row.cause != Cause::Outside)
        };

        if succeeds_in_time(is_explained).await {
            count("history: explains a tag");
        } else {
            let problem = format!("the history lacks the last change of {tag}");
            trace::violated(&[tag.to_string()], problem);
        }
    }
}
