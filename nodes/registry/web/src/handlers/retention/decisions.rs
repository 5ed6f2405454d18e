//! The decisions of retention as lists: the first pages with the numbers of the whole registry, and later pages.

use roadstead_content::RegistryError;
use roadstead_retention::{RepositoryDecisions, RetentionPlanner};

use crate::browse::ROWS;
use crate::views::retention::{DecisionList, DecisionRow, RetentionOutlook};

/// With the number of tags that were read.
pub(super) async fn outlook(
    planner: RetentionPlanner,
) -> Result<(RetentionOutlook, usize), RegistryError> {
    let (mut walk, mut after) = (planner.walk().await?, String::new());
    let mut outlook = RetentionOutlook::default();
    outlook.going.removes = true;
    while let Some(decided) = walk.next().await? {
        outlook.count.add(&decided);
        let attached = decided.images.iter().filter(|it| it.0.subject().is_some());
        outlook.attachments += attached.filter(|it| !it.1.removes()).count();
        fill(&mut outlook.going, &decided, &after, 0);
        fill(&mut outlook.staying, &decided, &after, 0);
        let rows = &mut outlook.going_untagged.rows;
        for untagged in decided.untagged.into_iter().take(ROWS - rows.len()) {
            rows.push(DecisionRow {
                image: format!("{}@{}", decided.name, untagged.image.digest),
                reason: untagged.removal.unwrap_or_default(),
            });
        }
        after = decided.name.to_string();
    }
    outlook.count.warnings.extend(walk.unmatched_patterns());
    let read = outlook.count.all;
    Ok((outlook, read))
}

/// The page begins `from` tags into the repository that follows `after`.
pub(super) async fn later_page(
    planner: &RetentionPlanner,
    removes: bool,
    after: &str,
    mut from: usize,
) -> Result<DecisionList, RegistryError> {
    let (mut walk, mut after) = (planner.walk_after(after).await?, after.to_owned());
    let mut list = DecisionList {
        removes,
        ..DecisionList::default()
    };
    while list.next.is_none()
        && let Some(decided) = walk.next().await?
    {
        fill(&mut list, &decided, &after, from);
        (after, from) = (decided.name.to_string(), 0);
    }
    Ok(list)
}

/// Signatures that stay are left out. `after` is the repository before this one.
fn fill(list: &mut DecisionList, decided: &RepositoryDecisions, after: &str, from: usize) {
    for (at, (image, decision)) in decided.images.iter().enumerate().skip(from) {
        if list.next.is_some() {
            return;
        }
        if decision.removes() != list.removes || !list.removes && image.subject().is_some() {
            continue;
        }
        if list.rows.len() == ROWS {
            list.next = Some((after.to_owned(), at));
        } else {
            list.rows.push(DecisionRow {
                image: format!("{}:{}", decided.name, image.tag),
                reason: decision.reason(),
            });
        }
    }
}
