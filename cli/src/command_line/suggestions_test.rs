//! Every `merganser ...` command that a message or a help text suggests must be accepted by the program.

use super::Cli;
use clap::{CommandFactory as _, error::ErrorKind};
use std::path::{Path, PathBuf};

fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let is_source = |path: &Path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.ends_with(".rs") && !name.ends_with("_test.rs")
    };
    paths
        .flat_map(|path| {
            if path.is_dir() { sources(&path) } else { Vec::from_iter(is_source(&path).then_some(path)) }
        })
        .collect()
}

/// The commands in backticks, and those after a colon that run to the end of their string. Module comments are not shown to users.
fn suggestions(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]\nmod tests").next().unwrap();
    let lines = source.lines().map(str::trim).filter(|line| !line.starts_with("//!"));
    let text = lines.collect::<Vec<_>>().join("\n").replace("\\\n", "").replace("\n/// ", " ");
    let starts = ["`merganser ", ": merganser ", "| merganser "];
    let found = starts.into_iter().flat_map(|start| text.split(start).skip(1));
    found
        .map(|rest| rest.split(['`', '"', '\\', '\n', '|', '>', ';']).next().unwrap().trim().to_owned())
        .collect()
}

/// Returns the error with which the program would reject the command. A command without any argument is only
/// a reference to that command, so it may lack required arguments.
fn refusal(suggestion: &str) -> Option<String> {
    let suggestion = suggestion.replace("--id {id}", "--id NUMBER").replace("--id {}", "--id NUMBER");
    let words = suggestion.split_whitespace().map(|word| match word {
        "TIME" => "1h",
        "N" | "NUMBER" => "1",
        "OLD=NEW" | "KEY=VALUE" => word,
        "NAME" => "name",
        word if word.contains("}:{") || word.contains("}:DATACENTER=") => "name:a=1",
        word if word.contains('{') && word.contains('=') => "a=b",
        word if word.contains('{') => "name",
        word => word,
    });
    let words: Vec<&str> = words.collect();
    let root = Cli::command();
    let is_bare = words.iter().try_fold(&root, |command, word| command.find_subcommand(word)).is_some();
    let error = super::matches(std::iter::once("merganser").chain(words)).err()?;
    (!is_bare && error.kind() != ErrorKind::DisplayHelp).then(|| error.to_string())
}

#[test]
fn every_suggested_command_is_accepted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (mut count, mut refused) = (0, Vec::new());
    for file in
        ["cli", "client", "core", "server"].iter().flat_map(|name| sources(&root.join(name).join("src")))
    {
        for suggestion in suggestions(&std::fs::read_to_string(&file).unwrap()) {
            count += 1;
            refused.extend(
                refusal(&suggestion).map(|why| format!("{}: merganser {suggestion}\n{why}", file.display())),
            );
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(count > 80, "only {count} commands were found");
}

#[test]
fn an_incomplete_or_unknown_command_is_noticed() {
    let source = "\"restore it, or \\\n   `merganser keyspace drop {0} \\\n  --keep 0`\"\n\"next: merganser cluster mend\"";
    let found = suggestions(source);
    assert_eq!(found, ["keyspace drop {0} --keep 0", "cluster mend"]);
    assert!(refusal(&found[0]).unwrap().contains("--yes"));
    assert!(refusal(&found[1]).is_some());
    assert_eq!(refusal("keyspace drop"), None);
}
