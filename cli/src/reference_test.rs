//! Generates the manual's command reference from the argument definitions. `MERGANSER_BLESS=1` rewrites the page.

use crate::command_line::definition;
use clap::{Arg, Command, Id};
use std::fmt::Write as _;

const INTRODUCTION: &str = "# Command line\n\n\
    This page is generated from the program's help. Add `--help` to any command for the same text.\n\
    The options of `merganser` itself apply to every command.\n";

/// Makes help text safe for one line of Markdown, leaving its code spans as they are.
fn escape(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let parts = line.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

fn row(arg: &Arg) -> String {
    let mut help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() {
        let values: Vec<String> = arg.get_possible_values().iter().map(|v| v.get_name().to_owned()).collect();
        let defaults: Vec<_> = arg.get_default_values().iter().map(|v| v.to_string_lossy()).collect();
        let variable = arg.get_env().unwrap_or_default().to_string_lossy().into_owned();
        for (label, text) in
            [("values", values.join(", ")), ("default", defaults.join(",")), ("env", variable)]
        {
            if !text.is_empty() {
                write!(help, " [{label}: `{text}`]").unwrap();
            }
        }
    }
    format!("| `{}` | {} |\n", arg.to_string().replace('|', "\\|"), escape(&help))
}

/// Appends a command and its subcommands. `inherited` names the options that a parent command has listed.
fn describe(command: &mut Command, name: &str, inherited: &[Id], page: &mut String) {
    let depth = name.split(' ').count();
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let usage = command.render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let level = "#".repeat(depth.max(2));
    write!(page, "\n{level} {name}\n\n{}.\n\n```text\n{usage}\n```\n", escape(about.trim_end_matches('.')))
        .unwrap();

    let is_listed_above = |arg: &Arg| inherited.contains(arg.get_id());
    let shown: Vec<&Arg> =
        command.get_arguments().filter(|arg| !arg.is_hide_set() && !is_listed_above(arg)).collect();
    let globals = shown.iter().filter(|arg| arg.is_global_set()).map(|arg| arg.get_id().clone());
    let inherited: Vec<Id> = inherited.iter().cloned().chain(globals).collect();
    let rows: String = shown.into_iter().map(row).collect();
    if !rows.is_empty() {
        write!(page, "\n| Argument | Meaning |\n|---|---|\n{rows}").unwrap();
    }
    if let Some(notes) = command.get_after_help() {
        write!(page, "\n```text\n{}\n```\n", notes.to_string().trim_end()).unwrap();
    }
    for sub in command.get_subcommands_mut().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help") {
        let name = format!("{name} {}", sub.get_name());
        describe(sub, &name, &inherited, page);
    }
}

#[test]
fn the_command_reference_matches_the_arguments() {
    let mut command = definition();
    command.build();
    let mut page = INTRODUCTION.to_owned();
    describe(&mut command, "merganser", &["help".into(), "version".into()], &mut page);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
    if std::env::var_os("MERGANSER_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(found == page, "docs/reference/cli.md is out of date; run this test with MERGANSER_BLESS=1");
}
