//! Access rules that change while the registry runs.

use std::time::Duration;

use roadstead_tests::wait_until;
use rustix::process::Signal;

use super::{Guarded, guarded};

const DEADLINE: Duration = Duration::from_mins(1);

fn rules(user: &str) -> String {
    format!(
        "access:\n  rules:\n    - {{repositories: ['**'], users: [{user}], actions: [pull, push]}}\n"
    )
}

impl Guarded {
    /// Replaces the access rules in the configuration file.
    fn change(&self, from: &str, to: &str) {
        let file = self.registry.config();
        let text = std::fs::read_to_string(&file).expect("a configuration");
        assert!(text.contains(from), "{text}");
        std::fs::write(&file, text.replace(from, to)).expect("a configuration");
    }

    /// The statuses of a pull by ann and by bob. Nothing was pushed.
    fn statuses(&self) -> [u16; 2] {
        ["ann", "bob"].map(|user| self.status(Some(user), "GET", "/v2/a/tags/list"))
    }

    fn wait_for_log(&self, words: &str) {
        wait_until(words, DEADLINE, || self.registry.log().contains(words));
    }
}

#[test]
fn changed_access_rules_take_effect_without_a_restart() {
    let guarded = guarded(&["ann", "bob"], &rules("ann"));
    assert_eq!(guarded.statuses(), [404, 403]);
    guarded.change(&rules("ann"), &rules("bob"));
    wait_until("the new rules are in effect", DEADLINE, || {
        guarded.statuses() == [403, 404]
    });
    guarded.wait_for_log("access rules reloaded");
}

#[test]
fn invalid_access_rules_are_refused_and_the_previous_ones_stay() {
    let mut guarded = guarded(&["ann", "bob"], &rules("ann"));
    let mut from = rules("ann");
    for (text, reason) in [
        (
            "access:\n  rules:\n    - {repositories: [Team/*], users: [bob], actions: [pull]}\n",
            "Team/*",
        ),
        ("access: {rules: [\n", "config.yml"),
        ("# none\n", "access is missing"),
    ] {
        guarded.change(&from, text);
        text.clone_into(&mut from);
        guarded.registry.process().signal(Signal::HUP);
        wait_until("the log has the reason", DEADLINE, || {
            let log = guarded.registry.log();
            let mut refused = log.lines().filter(|line| line.contains("could not reload"));
            refused.any(|line| line.contains(reason))
        });
        assert_eq!(guarded.statuses(), [404, 403], "{text}");
    }
    guarded.change(&from, &rules("bob"));
    guarded.registry.process().signal(Signal::HUP);
    wait_until("the corrected rules are in effect", DEADLINE, || {
        guarded.statuses() == [403, 404]
    });
}

#[test]
fn anonymous_pulls_can_be_allowed_while_the_registry_runs() {
    let mut guarded = guarded(&["ann"], &rules("ann"));
    assert_eq!(guarded.status(None, "GET", "/v2/a/tags/list"), 401);
    let public = "    - {repositories: ['**'], anonymous: true, actions: [pull]}\n";
    guarded.change(&rules("ann"), &format!("{}{public}", rules("ann")));
    guarded.registry.process().signal(Signal::HUP);
    wait_until("anonymous clients may pull", DEADLINE, || {
        guarded.status(None, "GET", "/v2/a/tags/list") == 404
    });
    let answer = guarded.curl(None, &[], "/auth/token").answer;
    answer.expect_status(200);
}
