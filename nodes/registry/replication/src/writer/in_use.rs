//! Peers are offered the images that this site keeps because they are in use, although retention has removed their tags.

use std::collections::BTreeSet;

use roadstead_content::{RegistryError, hold_periods};
use roadstead_oci::Name;
use roadstead_repository::{ManifestKey, PullTimes};

use super::ReplicationWriter;
use crate::record::{Record, now};
use crate::version::{State, Target};

impl ReplicationWriter {
    pub(super) async fn record_images_in_use(
        &self,
        names: BTreeSet<Name>,
    ) -> Result<(), RegistryError> {
        if names.is_empty() || self.backend().config.retention.is_none() {
            return Ok(());
        }
        let in_use = hold_periods(&self.backend().config).in_use;
        let pulls = match PullTimes::load(&*self.backend().store, in_use).await {
            Ok(pulls) => pulls,
            Err(error) => {
                tracing::warn!(%error, "replication: could not read which images are in use; peers get those without a tag after the next comparison");
                return Ok(());
            }
        };
        for name in names {
            let (mut step, time) = (self.step().await, now());
            let keys = self.site.records.table().keys(&name);
            for image in keys.into_iter().map(|key| (name.clone(), key)) {
                if let Some(digest) = image.1.digest()
                    && pulls.find(ManifestKey::of(&name, digest)).is_in_use(time)
                    && step.get(&image).state.target == Target::Removed
                    && self.read_link(&image).await?.is_some()
                {
                    step.set(
                        &image,
                        Record::new(State::unversioned(digest.clone(), time.0)),
                    );
                }
            }
            step.save().await?;
        }
        Ok(())
    }
}
