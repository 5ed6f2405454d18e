//! The right that each command needs at `roadstead --server`.

use roadstead_commands::ImageName;
use roadstead_oci::Name;
use roadstead_server::{Caller, Right};

use super::RoadsteadCommand as C;
use crate::mirror::{Images, MirrorSubcommand};
use crate::restore::Target;
use crate::retention::Action;
use crate::token::TokenCommand;

/// `None` if the command works only locally. `token` also checks the owners of tokens.
pub(super) fn needed(command: &C) -> Option<Right<'_>> {
    let removing = |removes| {
        if removes {
            Right::Remove
        } else {
            Right::Oversee
        }
    };
    Some(match command {
        C::History(it) if it.forgotten().is_some() => Right::RemoveForGood,
        C::History(it) => it.shown().map_or(Right::Login, Right::Pull),
        C::Find(_) => Right::Login,
        C::Restore(arguments) => match &arguments.image {
            Target::Image((image, _)) => Right::Restore(&image.repository),
            Target::Pattern(pattern) => Right::RestoreAll(pattern),
        },
        // It would read any directory of the server.
        C::Verify(arguments) if arguments.backup.is_some() => return None,
        C::Token {
            command: TokenCommand::Reviewed | TokenCommand::Logout { .. },
        } => Right::Administer,
        C::Token { .. } => Right::Tokens,
        C::GarbageCollect(it) if it.dry_run || it.cancel => Right::Oversee,
        // `adopt` gives pushed images up for eviction, which has no undo.
        C::GarbageCollect(_)
        | C::Mirror {
            command: MirrorSubcommand::Adopt { .. },
        } => Right::RemoveForGood,
        C::Retention {
            action: Action::Run { .. },
        } => Right::RunRetention,
        C::Retention {
            action: Action::Restore { images },
        } if images.is_empty() => Right::SeeSpace,
        C::Usage(_)
        | C::Retention {
            action: Action::Preview,
        } => Right::SeeSpace,
        C::Status | C::Verify(_) | C::Retention { .. } => Right::Oversee,
        C::Mirror { command } => removing(matches!(command, MirrorSubcommand::Evict { .. })),
        C::Replication(it) => removing(it.removes()),
        // These read or write files of their machine, or need the cluster's secret.
        C::Serve
        | C::Check(_)
        | C::Htpasswd { .. }
        | C::Backup(_)
        | C::Export(_)
        | C::Import(_)
        | C::TagReferrers { .. }
        | C::Registry
        | C::Metadata { .. }
        | C::Gateway
        | C::Cluster { .. }
        | C::Probe { .. }
        | C::Completions { .. }
        | C::Manual { .. } => return None,
    })
}

/// Checks the right that the command [needs](needed). If the command names its repositories, a right in each of them is enough.
pub(super) fn check(caller: &Caller, command: &C, needed: Right<'_>) -> Result<(), String> {
    let general = caller.check(needed);
    if general.is_ok() {
        return general;
    }

    match command {
        C::History(arguments) if let Some(targets) = arguments.forgotten() => targets
            .iter()
            .try_for_each(|target| caller.check(Right::Forget(target.repositories()))),
        C::Retention {
            action: Action::Mark { images },
        } => images
            .iter()
            .try_for_each(|image| caller.check(Right::Pull(&image.repository))),
        // Without images, it lists the removed tags of all repositories.
        C::Retention {
            action: Action::Restore { images },
        } if !images.is_empty() => images
            .iter()
            .try_for_each(|image| caller.check(Right::Restore(&image.repository))),
        C::Mirror { command } => check_mirrored(caller, command).unwrap_or(general),
        C::Replication(arguments) => arguments
            .right_in_repository()
            .map_or(general, |right| caller.check(right)),
        _ => general,
    }
}

/// `None` if no right in single repositories is enough for the command.
fn check_mirrored(caller: &Caller, command: &MirrorSubcommand) -> Option<Result<(), String>> {
    use MirrorSubcommand as M;
    let check_each = |images: &[ImageName], right: fn(&Name) -> Right<'_>| {
        images
            .iter()
            .try_for_each(|image| caller.check(right(&caller.mirrored_name(&image.repository))))
    };

    Some(match command {
        M::List { image: Some(image) } => {
            check_each(std::slice::from_ref(image), |name| Right::Pull(name))
        }
        M::Prefetch { images, .. } => check_each(images, |name| Right::Pull(name)),
        M::Pin(Images { images }) | M::Unpin(Images { images }) => {
            check_each(images, |name| Right::Push(name))
        }
        M::Evict(Images { images }) => check_each(images, |name| Right::Delete(name)),
        // `refresh` skips the delay that protects all clients, and `adopt` gives pushed images up for eviction.
        M::Status | M::List { image: None } | M::Refresh(_) | M::Adopt { .. } => return None,
    })
}

/// Whether `ROADSTEAD_SERVER` counts. A command for a registry must not silently work on another storage instead.
pub(super) fn is_for_a_registry(command: &C) -> bool {
    let is_local = matches!(
        command,
        C::Backup(_) | C::Export(_) | C::Import(_) | C::TagReferrers { .. } | C::Cluster { .. }
    );
    is_local || needed(command).is_some()
}
