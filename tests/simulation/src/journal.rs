//! Compares the history of tags with the changes that clients have made.

use std::time::SystemTime;

use roadstead_content::Journal;
use roadstead_oci::Reference;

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
