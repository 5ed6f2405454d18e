//! The list of commands at the top of `roadstead --help`, grouped by task.
//!
//! clap cannot group commands, so the list is written into its help template. No command is hidden from clap: completions,
//! manual pages and suggestions have them all.

use clap::Command;

struct Task {
    heading: &'static str,
    commands: &'static [&'static str],
}

/// These commands get a line with their summary. The others are only named, so that the list fits one screen.
const TASKS: [Task; 3] = [
    Task {
        heading: "Run a registry",
        commands: &["serve", "status", "check", "htpasswd", "token"],
    },
    Task {
        heading: "Undo, repair and clean up",
        commands: &[
            "restore",
            "history",
            "find",
            "verify",
            "usage",
            "retention",
            "garbage-collect",
        ],
    },
    Task {
        heading: "Copy images",
        commands: &["backup", "export", "import", "mirror", "replication"],
    },
];

const OF_CLUSTERS: [&str; 4] = ["cluster", "registry", "metadata", "gateway"];

pub(super) fn add_to_help(program: Command) -> Command {
    let commands = list(&program);
    let template = [
        "{usage-heading} {usage}",
        commands.as_str(),
        "Options:\n{options}",
        "{about}{after-help}",
    ];
    program.help_template(template.join("\n\n"))
}

fn list(program: &Command) -> String {
    let mut lines = Vec::new();
    for task in &TASKS {
        lines.push(format!("{}:", task.heading));
        for name in task.commands {
            if let Some(summary) = program.find_subcommand(name).and_then(Command::get_about) {
                lines.push(format!("  {name:<15}  {summary}"));
            }
        }
    }
    lines.push(format!(
        "Manage a cluster, or run one of its roles: {}",
        OF_CLUSTERS.join(", ")
    ));

    // clap adds its command `help` only when it parses a command line.
    let names = program.get_subcommands().map(Command::get_name);
    let others: Vec<&str> = names.filter(|name| !has_group(name)).collect();
    lines.push(format!("Other commands: {}, help", others.join(", ")));

    lines.join("\n")
}

fn has_group(name: &str) -> bool {
    OF_CLUSTERS.contains(&name) || TASKS.iter().any(|task| task.commands.contains(&name))
}
