//! Finds the global flags that a command ignores.
//!
//! They cause a warning instead of an error, because scripts and aliases pass the same global flags to every
//! command.

use clap::{ArgMatches, parser::ValueSource};

/// The id of an argument, and its flag.
type Flag = (&'static str, &'static str);

const CONNECTION: [Flag; 5] = [
    ("addresses", "--node"),
    ("tls", "--tls"),
    ("token_file", "--token-file"),
    ("timeout", "--timeout"),
    ("attempt_timeout", "--attempt-timeout"),
];
pub(crate) const TRACE: &str = "--trace";

/// Returns the flags on the command line that have no effect on the command. Environment variables do not
/// count.
pub(crate) fn of(matches: &ArgMatches) -> Vec<&'static str> {
    let Some((command, arguments)) = matches.subcommand() else { return Vec::new() };
    let (action, arguments) = arguments.subcommand().unwrap_or(("", arguments));
    let is_offline = match (command, action) {
        ("serve" | "dev" | "inspect" | "cert" | "completions" | "manual", _) => true,
        ("plugin", "new" | "build" | "run" | "test" | "check") => true,
        ("backup", "list" | "verify" | "prune") => true,
        ("config", "show") | ("doctor", _) => arguments.contains_id("config"),
        _ => false,
    };
    let is_traced = matches!(
        command,
        "get"
            | "put"
            | "patch"
            | "del"
            | "apply"
            | "query"
            | "outcome"
            | "scan"
            | "keys"
            | "count"
            | "import"
            | "export"
    );
    let has_datacenter = match (command, action) {
        ("serve", _) | ("cluster", "invite" | "topology") => true,
        ("cluster" | "keyspace" | "plugin" | "user" | "node" | "config" | "doctor" | "support", _) => false,
        _ => !is_offline,
    };
    let unused = (CONNECTION.into_iter().filter(|_| is_offline))
        .chain((!has_datacenter).then_some(("datacenter", "--datacenter")))
        .chain((!is_traced).then_some(("trace", TRACE)))
        .chain((command == "completions").then_some(("json", "--json")));
    let is_typed = |(id, _): &Flag| matches.value_source(id) == Some(ValueSource::CommandLine);
    unused.filter(is_typed).map(|(_, flag)| flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn only_typed_flags_that_the_command_ignores_are_named() {
        for (line, unused) in [
            ("--node a:1 --tls t --timeout 1s --trace --json get k a", ""),
            ("inspect files data", ""),
            ("--tls t inspect files data --node a:1", "--node --tls"),
            ("plugin check --token-file f --timeout 1s", "--token-file --timeout"),
            ("plugin push --timeout 1s", ""),
            ("config show --node a:1", ""),
            ("config show --config f --node a:1", "--node"),
            ("doctor --config f --node a:1", "--node"),
            ("get k a --datacenter eu", ""),
            ("cluster invite e1 --datacenter eu", ""),
            ("keyspace create k --datacenter eu", "--datacenter"),
            ("dev --datacenter eu", "--datacenter"),
            ("batch k --trace", "--trace"),
            ("completions bash --json", "--json"),
        ] {
            let words = ["merganser"].into_iter().chain(line.split(' '));
            assert_eq!(of(&Cli::command().try_get_matches_from(words).unwrap()).join(" "), unused, "{line}");
        }
    }
}
