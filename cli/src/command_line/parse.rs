//! Parsing rules for every command: choices are case-insensitive, and empty arguments are rejected.
//!
//! An empty argument usually comes from an unset shell variable. Most requests would treat it as absent, so
//! that `del carts ada --sort "$DAY"` would delete another key, and `--if-revision "$SEEN"` would lose its
//! condition.

use clap::{Arg, ArgMatches, Command, error::ErrorKind, parser::ValueSource};
use std::ffi::{OsStr, OsString};

/// The arguments for which an empty string is a meaningful value.
const MAY_BE_EMPTY: [&str; 7] = ["value", "path", "query", "content_type", "prefix", "from", "zone"];

/// Parses `words` as a call of `command`, under these rules.
pub(super) fn matches(
    command: Command,
    words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<ArgMatches, clap::Error> {
    let mut command = ignoring_case(command);
    let matches = command.try_get_matches_from_mut(words)?;
    refuse_empty(&mut command, &matches)?;
    Ok(matches)
}

fn ignoring_case(command: Command) -> Command {
    let has_choices = |arg: &Arg| arg.get_action().takes_values() && !arg.get_possible_values().is_empty();
    command
        .mut_args(|arg| if has_choices(&arg) { arg.ignore_case(true) } else { arg })
        .mut_subcommands(ignoring_case)
}

fn refuse_empty(command: &mut Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand_mut(name)
    {
        refuse_empty(subcommand, matches)?;
    }
    let is_empty = |arg: &&Arg| {
        let id = arg.get_id().as_str();
        let values = matches.try_get_raw(id).ok().flatten();
        values.is_some_and(|mut values| values.any(OsStr::is_empty))
            && matches.value_source(id) == Some(ValueSource::CommandLine)
            && !MAY_BE_EMPTY.contains(&id)
    };
    let Some(arg) = command.get_arguments().find(is_empty) else { return Ok(()) };
    let advice = if arg.is_required_set() { "" } else { "; give a value, or leave the argument out" };
    let message = format!("the value for '{arg}' is empty{advice}");
    Err(command.error(ErrorKind::InvalidValue, message))
}
