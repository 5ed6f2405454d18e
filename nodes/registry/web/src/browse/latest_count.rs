//! The result of reading the whole registry. A small registry is read for each visitor; a large one in the background,
//! while visitors see the last result.

use std::sync::Arc;
use std::time::SystemTime;

use roadstead_content::RegistryError;
use roadstead_util::{Freshness, Refreshed};

use super::{WAIT, refreshed};
use crate::views::Count;

/// A directory delivers so many tags or manifests in some ten milliseconds.
const FEW: usize = 1000;

/// Results that are kept: one for each team, of a page's size each.
const AUDIENCES: usize = 64;

#[derive(Debug)]
pub(crate) struct LatestCount<T>(Refreshed<Option<String>, Count<T>>);

impl<T: Send + Sync + 'static> LatestCount<T> {
    /// `what` is for the log.
    pub(crate) fn new(what: &'static str) -> Self {
        Self(refreshed(what, AUDIENCES))
    }

    /// `count` gives a value, and the number of objects that it has read. `None` until a count has succeeded.
    /// Only visitors of the same `audience` share a result.
    pub(crate) async fn get(
        &self,
        audience: Option<String>,
        now: SystemTime,
        count: impl Future<Output = Result<(T, usize), RegistryError>> + Send + 'static,
    ) -> Option<Arc<Count<T>>> {
        let read = async move {
            let (value, objects) = count.await?;
            Ok::<_, RegistryError>(Count {
                value,
                began: now,
                objects,
            })
        };
        let freshness = match self.0.last(&audience) {
            Some(last) if last.value.objects > FEW => Freshness::Last(WAIT),
            _ => Freshness::Now,
        };
        self.0.get(audience, freshness, read).await.0
    }

    /// To be called after a change that the next visitor expects to see.
    pub(crate) fn forget(&self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_objects_are_counted_for_each_view_and_many_in_the_background() {
        let latest = LatestCount::new("numbers");
        let view = async |value: u8, objects: usize| {
            let count = async move {
                sleep(Duration::from_secs(1)).await;
                Ok((value, objects))
            };
            let shown = latest.get(None, SystemTime::UNIX_EPOCH, count).await;
            shown.unwrap().value
        };
        assert_eq!(view(1, FEW).await, 1);
        assert_eq!(view(2, FEW + 1).await, 2);
        assert_eq!(view(3, FEW + 1).await, 2);
        sleep(Duration::from_mins(1)).await;
        assert_eq!(view(4, FEW + 1).await, 2);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(view(5, FEW + 1).await, 4);
    }
}
