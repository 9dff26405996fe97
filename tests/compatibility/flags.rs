//! Checks that every released command, flag, named value and environment variable of the CLI is still
//! accepted.
//!
//! A release's record has one line for each: `plugin new`, `plugin new --world=`, `plugin new
//! --world=lattice`, `get $VARIABLE`.

use crate::release::{Recording, assert_kept, program};
use std::{collections::BTreeSet, path::Path, process::Command};

const FLAGS: &str = "flags.txt";
/// A terminal width at which no line of the help wraps.
const UNWRAPPED: &str = "10000";

/// Adds the lines for a command and its subcommands, parsed from their help. `inherited` holds the parent's
/// flags, which a subcommand lists again if they are global.
fn list(program: &Path, command: &str, inherited: &BTreeSet<String>, lines: &mut BTreeSet<String>) {
    let help = Command::new(program)
        .args(command.split_whitespace())
        .arg("-h")
        .env("COLUMNS", UNWRAPPED)
        .output()
        .unwrap();
    assert!(help.status.success(), "{command} -h");
    let help = String::from_utf8(help.stdout).unwrap();
    let (mut section, mut subcommands, mut own) = ("", Vec::new(), BTreeSet::new());
    let mut flag = String::new();
    for line in help.lines() {
        if !line.starts_with(' ') {
            section = line;
            continue;
        }
        let head = line.trim_start().split("  ").next().unwrap();
        if section.to_lowercase().ends_with("commands:") && !line.starts_with("   ") && head != "help" {
            subcommands.push(format!("{command} {head}").trim().to_owned());
        } else if head.starts_with('-') && section.ends_with(':') {
            let equals = if head.contains('<') { "=" } else { "" };
            for name in head.split([' ', ',', '[']).filter(|word| word.starts_with('-')) {
                flag = format!("{}{equals}", name.trim_end_matches('.'));
                own.insert(flag.clone());
            }
        }
        let between = |start: &str, end: char| Some(line.split_once(start)?.1.split_once(end)?.0);
        own.extend(between("[env: ", '=').map(|variable| format!("${variable}")));
        let values = between("[possible values: ", ']').into_iter().flat_map(|values| values.split(", "));
        own.extend(values.map(|value| format!("{flag}{value}")));
    }
    lines.extend(own.difference(inherited).map(|item| format!("{command} {item}").trim().to_owned()));
    for subcommand in subcommands {
        list(program, &subcommand, &own, lines);
        lines.insert(subcommand);
    }
}

fn listed(program: &Path) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    list(program, "", &BTreeSet::new(), &mut lines);
    lines
}

/// Returns whether the parser accepts something that the help does not list, such as a deprecated alias.
fn is_accepted(line: &str) -> bool {
    let mut command = Command::new(program());
    match line.strip_suffix('=') {
        // A known flag without its value gives a distinctive error.
        Some(flag) => {
            let output = command.args(flag.split(' ')).arg("--help").output().unwrap();
            String::from_utf8_lossy(&output.stderr).contains("a value is required")
        }
        None => {
            !line.contains('$')
                && command.args(line.split(' ')).arg("--help").output().unwrap().status.success()
        }
    }
}

#[test]
fn released_commands_and_flags_are_accepted() {
    if let Some(recording) = Recording::of(FLAGS) {
        recording.write_lines(FLAGS, listed(&recording.program));
    }
    for (line, is_known) in [
        ("get --read=", true),
        ("put --blind", true),
        ("get --no-such-flag=", false),
        ("get --no-such-flag", false),
        ("put --blind=", false),
        ("keyspace no-such-command", false),
        ("plugin new --world=no-such-world", false),
    ] {
        assert_eq!(is_accepted(line), is_known, "{line}");
    }
    let listed = listed(program());
    for line in ["$MERGANSER_NODE", "put --blind", "keyspace create --delete=plugin-decides", "manual"] {
        assert!(listed.contains(line), "{line} was not found in the help");
    }
    assert_kept(|release| {
        let is_lost = |line: &&str| !listed.contains(*line) && !is_accepted(line);
        release.read(FLAGS).lines().filter(is_lost).map(String::from).collect()
    });
}
