//! The progress of a change of `cluster.secret`, for `roadstead cluster status`.

use std::collections::BTreeSet;

use roadstead_metadata_client::transport::CALLS_REMEMBERED_FOR;
use roadstead_server::status::ClusterReport;

/// The reasons to keep `cluster.previoussecret`. `None` if no member has one.
pub(super) fn obstacles(view: &ClusterReport) -> Option<Vec<String>> {
    let answers = view.answers.iter();
    let mut secrets = answers.filter_map(|(_, answer)| answer.as_ref().ok()?.secret.as_ref());
    let new = &secrets.find(|secret| secret.has_previous)?.id;
    let (mut obstacles, mut callers) = (Vec::new(), BTreeSet::new());
    for member in view.members() {
        let id = member.id;
        let Some(status) = view.status_of(id) else {
            obstacles.push(format!("member {id} does not answer"));
            continue;
        };
        let Some(secret) = status.secret.as_ref().filter(|secret| secret.id == *new) else {
            obstacles.push(format!("member {id} has another cluster.secret"));
            continue;
        };
        callers.extend(&secret.previous_callers);
        let observed = CALLS_REMEMBERED_FOR.as_secs();
        if secret.has_previous && status.up_seconds < observed {
            obstacles.push(format!(
                "member {id} started less than {observed} s ago, and may not know all processes yet"
            ));
        }
    }
    let caller = |ip| format!("a process at {ip} has only the previous secret");
    obstacles.extend(callers.into_iter().map(caller));
    if !view.has_quorum {
        obstacles.push("the metadata service has no quorum".to_owned());
    }
    Some(obstacles)
}

pub(super) fn lines(view: &ClusterReport) -> Vec<String> {
    let Some(obstacles) = obstacles(view) else {
        return Vec::new();
    };
    let head = if obstacles.is_empty() {
        "all running processes have the new cluster.secret: remove cluster.previoussecret"
    } else {
        "cluster.secret is being changed; keep cluster.previoussecret:"
    };
    let reasons = obstacles.iter().map(|reason| format!("  {reason}"));
    std::iter::once(head.to_owned()).chain(reasons).collect()
}
