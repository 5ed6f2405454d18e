//! The right that each command needs at `roadstead --server`.

use roadstead_server::Right;

use super::RoadsteadCommand as C;
use crate::mirror::MirrorSubcommand;
use crate::retention::Action;
use crate::token::TokenCommand;

/// `None` if the command works only locally. `token` also checks the owners of tokens.
pub(super) fn needed(command: &C) -> Option<Right<'_>> {
    let removing = |removes| {
        if removes {
            Right::Remove
        } else {
            Right::Administer
        }
    };
    Some(match command {
        C::History(it) => it.shown().map_or(Right::Remove, Right::Pull),
        C::Restore(it) => Right::Restore(&it.image.0.repository),
        C::Token {
            command: TokenCommand::Reviewed | TokenCommand::Logout { .. },
        }
        | C::Status
        | C::Usage(_)
        | C::Verify(_) => Right::Administer,
        C::Token { .. } => Right::Tokens,
        C::GarbageCollect(it) => removing(!it.dry_run && !it.cancel),
        C::Retention { action } => removing(matches!(action, Action::Run { .. })),
        C::Mirror { command } => removing(matches!(
            command,
            MirrorSubcommand::Evict { .. } | MirrorSubcommand::Adopt { .. }
        )),
        C::Replication(it) => removing(it.removes()),
        // These read or write files of their machine, or need the cluster's secret.
        C::Serve
        | C::Check(_)
        | C::Htpasswd { .. }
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

/// Whether `ROADSTEAD_SERVER` counts. A command for a registry must not silently work on another storage instead.
pub(super) fn is_for_a_registry(command: &C) -> bool {
    let is_local = matches!(
        command,
        C::Export(_) | C::Import(_) | C::TagReferrers { .. } | C::Cluster { .. }
    );
    is_local || needed(command).is_some()
}
