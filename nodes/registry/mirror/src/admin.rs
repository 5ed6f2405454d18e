//! Commands of operators, `roadstead mirror`, and the replies to them.

mod adopt;
mod images;
mod prefetch;
mod refresh;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::OptionFuture;
use roadstead_commands::{
    ImageName, ImageOutcome, ImageResult, MirrorCommand, MirrorReply, MirrorSpaceStatus,
    WantedPlatform,
};
use roadstead_content::{Backend, RegistryError};
use roadstead_util::{ITEMS_AT_ONCE, OrderedOutput, OutputSection, run_side_by_side};
use tokio::sync::Mutex;

use crate::error::OperatorError;
use crate::eviction::Evictor;
use crate::pull::{MirroredRepository, Mirrors, RepositoryRoute};

/// What a command does to each of its images.
enum Action {
    Refresh,
    Prefetch(Vec<WantedPlatform>),
    Pin,
    Unpin,
    Evict,
    Adopt,
}

type Replies<'a> = &'a (dyn Fn(MirrorReply) + Sync);

/// Carries out the commands of operators. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MirrorAdmin {
    mirrors: Mirrors,
    evictor: Evictor,
}

impl MirrorAdmin {
    pub fn new(mirrors: &Mirrors) -> Self {
        Self {
            mirrors: mirrors.clone(),
            evictor: mirrors.evictor(),
        }
    }

    fn backend(&self) -> &Backend {
        &self.evictor.content.backend
    }

    /// The space of each mirror, as far as this process knows it.
    pub fn space(&self) -> Vec<MirrorSpaceStatus> {
        self.evictor.caches.space()
    }

    pub async fn execute(
        &self,
        command: MirrorCommand,
        replies: Replies<'_>,
    ) -> Result<(), OperatorError> {
        let (images, action) = match command {
            MirrorCommand::Status => {
                for mirror in self.count_cached().await? {
                    replies(MirrorReply::Mirror(mirror));
                }
                return Ok(());
            }
            MirrorCommand::List { image } => return self.list_cached(image, replies).await,
            MirrorCommand::Refresh { images } => (self.with_tags(images).await?, Action::Refresh),
            MirrorCommand::Prefetch { images, platforms } => (images, Action::Prefetch(platforms)),
            MirrorCommand::Pin { images } => (images, Action::Pin),
            MirrorCommand::Unpin { images } => (images, Action::Unpin),
            MirrorCommand::Evict { images } => {
                let suspects = &self.backend().config.suspects;
                if let Some(refusal) = images
                    .iter()
                    .find_map(|it| suspects.eviction(&it.repository))
                {
                    return Err(RegistryError::SwitchedOff(refusal).into());
                }
                (images, Action::Evict)
            }
            MirrorCommand::Adopt { images } => (images, Action::Adopt),
            MirrorCommand::AdoptAll => (self.unmanaged_repositories().await?, Action::Adopt),
        };

        // An eviction or an adoption decides by what the one before has left in the repository.
        let takes_turns = matches!(action, Action::Evict | Action::Adopt);
        let mut turns = HashMap::<_, Arc<Mutex<()>>>::new();
        let output = OrderedOutput::new(replies);
        let works = images.into_iter().map(|image| {
            let repository = self.mirrored(&image).ok().filter(|_| takes_turns);
            let turn = repository.map(|(it, _)| Arc::clone(turns.entry(it.name).or_default()));
            let acting = self.act(&action, image, output.section());
            async move {
                let _turn = OptionFuture::from(turn.map(Mutex::lock_owned)).await;
                acting.await;
                Ok::<_, Infallible>(())
            }
        });
        let Ok(_ended) = run_side_by_side(ITEMS_AT_ONCE, works).boxed().await;
        Ok(())
    }

    async fn act(&self, action: &Action, image: ImageName, output: OutputSection<'_, MirrorReply>) {
        let replies = &|reply| output.print(reply);
        let result = match action {
            Action::Refresh => self.refresh(&image).await,
            Action::Prefetch(platforms) => self.prefetch(&image, platforms, replies).await,
            Action::Pin => self.pin(&image).await,
            Action::Unpin => self.unpin(&image).await,
            Action::Evict => self.evict(&image).await,
            Action::Adopt => self.adopt(&image).await,
        };
        let result = result.unwrap_or_else(|it| done(image, ImageOutcome::Failed, &it.to_string()));
        replies(MirrorReply::Result(result));
    }

    /// The repository that an operator names, and the name of the image in this registry.
    fn mirrored(
        &self,
        image: &ImageName,
    ) -> Result<(MirroredRepository, ImageName), OperatorError> {
        let route = self.mirrors.route_full_name(&image.repository);
        let RepositoryRoute::Mirrored(repository) = route else {
            return Err(OperatorError::NotMirrored);
        };
        let name = ImageName {
            repository: repository.name.clone(),
            reference: image.reference.clone(),
        };
        Ok((repository, name))
    }

    /// As [`mirrored`](Self::mirrored), if the mirror may fetch from the repository.
    fn fetched(&self, image: &ImageName) -> Result<(MirroredRepository, ImageName), OperatorError> {
        let (repository, image) = self.mirrored(image)?;
        if repository.is_allowed() {
            Ok((repository, image))
        } else {
            Err(OperatorError::NotAllowed)
        }
    }
}

fn done(image: ImageName, outcome: ImageOutcome, text: &str) -> ImageResult {
    ImageResult {
        image,
        outcome,
        text: text.to_owned(),
        digest: None,
        bytes: None,
    }
}
