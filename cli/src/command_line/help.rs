//! The parts of the help that span commands: the headings of the list of commands, and the examples.

use clap::Command;

/// Tests find the commands in the help by the last word of these headings.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Setup commands", &["dev", "serve", "keyspace", "plugin", "user", "cert"]),
    ("Single-key commands", &["get", "put", "patch", "del", "apply", "query", "watch", "outcome"]),
    ("Bulk commands", &["scan", "keys", "count", "changes", "batch", "import", "export"]),
    ("Conflict commands", &["explain", "conflicts"]),
    ("Operator commands", &["cluster", "node", "config", "backup", "doctor", "support", "inspect", "bench"]),
    ("Shell commands", &["completions", "manual"]),
];

/// Each line appears in the help of the command that it calls. `tests/cluster/help.rs` runs them in this order.
const EXAMPLES: &str = include_str!("examples.txt");

/// Lists the program's commands under headings. clap has only one heading for them, so each group is rendered as
/// the help of a command of its own.
pub(super) fn with_groups(program: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (heading, names) in GROUPS {
        let mut group = Command::new("group")
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .subcommand_help_heading(heading)
            .help_template("{all-args}");
        for &name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            group = group.subcommand(Command::new(name).about(about.cloned().unwrap_or_default()));
        }
        template.push_str(&format!("{}\n", group.render_help().ansi()));
    }
    let style = *program.get_styles().get_header();
    template.push_str(&format!("{style}Global options:{style:#}\n{{options}}{{after-help}}"));
    program.help_template(template)
}

/// Appends the examples to the help of each runnable command. `parents` holds the words before the command's name.
pub(super) fn with_examples(command: Command, parents: &str) -> Command {
    let call = format!("{parents}{} ", command.get_name());
    if command.has_subcommands() {
        return command.mut_subcommands(|subcommand| with_examples(subcommand, &call));
    }
    let is_call = |line: &&str| line.contains(&call) || line.ends_with(call.trim_end());
    let examples: Vec<&str> = EXAMPLES.lines().filter(is_call).collect();
    if examples.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    let style = *command.get_styles().get_header();
    command.after_help(format!("{notes}{style}Examples:{style:#}\n  {}", examples.join("\n  ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let program = crate::command_line::definition();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
