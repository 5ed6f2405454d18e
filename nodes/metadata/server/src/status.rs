//! The status report of a member.

use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use roadstead_machine::{Machine, NodeChange, Timestamp, encode_nodes};
use roadstead_metadata_client::{LEASE, LEASE_MARGIN};
use roadstead_proto::metadata::v1 as wire;

use crate::raft_member::RaftMember;
use crate::store::DiskTrouble;

/// An upload without a new byte for this long is taken as left by its client. Its record stays for days.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);

pub(crate) fn status(own: &RaftMember) -> wire::StatusResponse {
    let (store, contacts) = (&own.store, &own.network.contacts);
    let clock = Timestamp::from((own.settings.clock)());
    let metrics = own.raft.metrics().borrow_watched().clone();
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let matched = metrics.replication.as_ref();
    let matched_of = |id: &u64| {
        let replicated = matched.and_then(|matched| matched.get(id).copied().flatten());
        let own = (*id == metrics.id && matched.is_some()).then_some(metrics.last_log_index);
        replicated
            .map(|log_id| log_id.index)
            .or_else(|| own.flatten())
    };
    let members = membership.nodes().map(|(id, member)| wire::Member {
        id: *id,
        addr: member.addr.clone(),
        voter: voters.contains(id),
        matched: matched_of(id),
        unreachable: contacts
            .failure_of(*id)
            .filter(|_| metrics.state.is_leader()),
        calls: contacts.has_called(*id),
    });
    let trouble = |kind| (store.trouble() == Some(kind)).then(|| kind.to_string());
    let failed = store.failure().borrow().clone();
    let failed = failed.or_else(|| trouble(DiskTrouble::Hangs));
    let stopped = metrics
        .running_state
        .as_ref()
        .err()
        .map(ToString::to_string);
    let crashed = own.problems.all().pop().map(|problem| problem.sentence);
    let blank = store.is_blank();
    store.read(|machine| wire::StatusResponse {
        id: metrics.id,
        version: roadstead_telemetry::program_version().to_owned(),
        term: metrics.current_term,
        leader: contacts.leader(&metrics).filter(|_| !store.hangs()),
        last_log: metrics.last_log_index,
        applied: metrics.last_applied.map(|log_id| log_id.index),
        snapshot: metrics.snapshot.map(|log_id| log_id.index),
        members: members.collect(),
        open_sessions: machine.open_sessions() as u64,
        failure: failed.or(stopped).or(crashed).unwrap_or_default(),
        blank,
        slow_disk: trouble(DiskTrouble::Slow).unwrap_or_default(),
        incarnation: store.incarnation().to_vec(),
        // Nodes in memory can always be encoded, and an operator could not act on an error here.
        nodes: encode_nodes(machine.nodes()).unwrap_or_default(),
        cluster: machine.cluster().map_or_default(|id| id.to_string()),
        up_seconds: own.started.elapsed().as_secs(),
        present: machine.present(clock).0,
        certificates: certificates(machine),
        clock: Some(clock.0),
        lost_nodes: own.lost_nodes.missing_from(machine.nodes()),
        entry_format: roadstead_machine::ENTRY_FORMAT,
        changes: Some(changes(machine, machine.present(clock))),
        ..wire::StatusResponse::default()
    })
}

fn changes(machine: &Machine, now: Timestamp) -> wire::SettingChanges {
    let nodes = |is_meant: fn(NodeChange) -> bool| -> Vec<String> {
        let all = machine.nodes().iter();
        let meant = all.filter(|(id, _)| is_meant(machine.node_change(**id)));
        let mut addresses: Vec<_> = meant.map(|(_, node)| node.address.clone()).collect();
        addresses.sort();
        addresses
    };
    let is_held_back = !nodes(|node| node.signs_with_previous).is_empty();
    let earlier_uploads = machine.secret_changed().map_or(0, |changed| {
        // Each node learns of the change with its next renewal, or loses its lease.
        let settled = changed.plus(LEASE + LEASE_MARGIN);
        let active_since = Some(now.minus(ABANDONED_AFTER));
        let open = machine.unfinished_sessions();
        open.filter(|(id, session)| id.opened() <= settled && session.touched() >= active_since)
            .count()
    });
    wire::SettingChanges {
        authentication: machine.authentication().unwrap_or_default().to_owned(),
        superseded: nodes(|node| node.is_superseded),
        with_previous_secret: nodes(|node| node.has_previous_secret),
        without_new_secret: if is_held_back {
            nodes(|node| !node.signs_with_previous)
        } else {
            Vec::new()
        },
        secret_age: machine
            .secret_changed()
            .map(|at| now.0.saturating_sub(at.0)),
        earlier_uploads: earlier_uploads as u64,
    }
}

fn certificates(machine: &Machine) -> Vec<wire::Certificate> {
    let statuses = machine.certificates().statuses();
    let named = statuses.filter(|status| !status.names.is_empty());
    let certificates = named.map(|status| wire::Certificate {
        names: status.names.clone(),
        not_after: status.not_after.map(|time| time.0),
        failure: status.failure.clone().unwrap_or_default(),
    });
    certificates.collect()
}
