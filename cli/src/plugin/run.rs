//! `plugin run` and `plugin test`: merge values from files, without a cluster.
//!
//! Both pass the files to the plugin as a node would pass concurrent writes: each is validated first, later
//! files have later timestamps, and a resolver sees equal values once.

use super::local::{self, CallArgs};
use crate::{
    failure::{Exit, Failure},
    output::{Output, bytes_json, clean},
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use merganser_client::VALUE_BYTES_MAX;
use merganser_plugin_host::{Answer, Call, Host, KeyInfo, Loaded, Sibling, World, built_in, laws};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The extension of a file that stands for a delete. Its content is ignored.
const DELETED: &str = "deleted";
/// The extension of an expected result that leaves the siblings.
const UNRESOLVED: &str = "unresolved";

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Two or more files with concurrent values, oldest first. A file named `*.deleted` stands for a delete.
    #[arg(value_name = "FILE", required = true, num_args = 2..)]
    files: Vec<PathBuf>,
    /// The Wasm module, the directory of its project, or the name of a built-in plugin.
    #[arg(long, value_name = "PATH", default_value = ".")]
    plugin: PathBuf,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// The Wasm module, the directory of its project, or the name of a built-in plugin.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// A directory with one subdirectory for each conflict [default: `conflicts` in the project].
    ///
    /// In each, the file `expected` or `expected.*` has the result, and the other files are the concurrent
    /// values, oldest first by name. `*.deleted` stands for a delete, and `expected.unresolved` for no result.
    #[arg(long, value_name = "DIR")]
    conflicts: Option<PathBuf>,
    #[command(flatten)]
    call: CallArgs,
}

struct Merger {
    host: Host,
    loaded: Loaded,
    key: KeyInfo,
    output: Output,
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|own| own == extension)
}

impl Merger {
    fn load(plugin: &Path, call: &CallArgs, output: Output) -> Result<Merger> {
        let named = built_in().iter().find(|built_in| plugin == Path::new(built_in.name) && !plugin.exists());
        let module = match named {
            Some(built_in) => built_in.wasm.to_vec(),
            None => super::module(plugin, output)?.1,
        };
        let (host, loaded) = local::load(plugin.display(), &module, output)?;
        Ok(Merger { host, loaded, key: call.key_info(output)?, output })
    }

    fn call(&self, call: Call) -> Result<Answer> {
        let (answer, _) = self.host.call(&self.loaded.hash, call);
        let hint = "a node would keep the values unmerged; `merganser plugin check` searches for such inputs";
        Ok(answer.map_err(|failure| Failure::new("plugin_failed", failure.to_string(), hint))?)
    }

    /// Reads a value that a node would accept, or `None` for a delete.
    fn read(&self, file: &Path) -> Result<Option<Bytes>> {
        let invalid = |why: String| {
            Failure::new(
                "invalid_value",
                format!("{}: {why}", file.display()),
                "a node would reject this write",
            )
        };
        if has_extension(file, DELETED) {
            return match self.loaded.world {
                World::Resolver => Ok(None),
                world => Err(invalid(format!("a {world} is never given deletes")).into()),
            };
        }
        let value = local::read(file, self.output)?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(invalid(format!("{} bytes, and the limit is {VALUE_BYTES_MAX}", value.len())).into());
        }
        match self.call(Call::Validate { key: self.key.clone(), value: value.clone() })? {
            Answer::Valid => Ok(Some(value)),
            rejected => Err(invalid(laws::describe(&rejected)).into()),
        }
    }

    fn merge(&self, files: &[PathBuf]) -> Result<Answer> {
        let contents = files.iter().map(|file| self.read(file)).collect::<Result<Vec<_>>>()?;
        let key = self.key.clone();
        if self.loaded.world != World::Resolver {
            return self.call(Call::Merge { key, states: contents.into_iter().flatten().collect() });
        }
        let sibling = |(actor, content)| Sibling {
            dots: vec![(actor, 1)],
            millis: actor,
            logical: 0,
            content,
            content_type: None,
        };
        let siblings = laws::canonical((1..).zip(contents).map(sibling).collect());
        match &siblings[..] {
            [only] => Ok(only.content.clone().map_or(Answer::Delete, Answer::Value)),
            _ => self.call(Call::Resolve { key, siblings }),
        }
    }

    /// Returns how the result for a conflict's directory differs from the expected one; nothing if it passes.
    fn test(&self, conflict: &Path) -> Result<Vec<String>> {
        let is_expected = |file: &PathBuf| file.file_stem().is_some_and(|stem| stem == "expected");
        let (expected, files): (Vec<_>, Vec<_>) =
            local::entries(conflict)?.into_iter().partition(is_expected);
        let ([expected], [_, _, ..]) = (&expected[..], &files[..]) else {
            anyhow::bail!(
                "a conflict needs one file named `expected` or `expected.*`, and two or more others"
            );
        };
        let answer = self.merge(&files)?;
        let result = laws::describe(&answer);
        Ok(match (answer, [DELETED, UNRESOLVED].into_iter().find(|kind| has_extension(expected, kind))) {
            (Answer::Delete, Some(DELETED)) | (Answer::Unresolved(_), Some(UNRESOLVED)) => Vec::new(),
            (Answer::Value(value) | Answer::Keep { value, .. }, None) => {
                let expected = std::fs::read(expected)
                    .with_context(|| format!("failed to read {}", expected.display()))?;
                if is_equivalent(&expected, &value) {
                    Vec::new()
                } else {
                    laws::difference(&expected, &value)
                }
            }
            (_, kind) => vec![format!("- {}", kind.unwrap_or("a value")), format!("+ {result}")],
        })
    }
}

/// Compares a result with a file that a person wrote: JSON by its meaning, and other text apart from its
/// encoding, its line endings and its last newline.
fn is_equivalent(expected: &[u8], result: &[u8]) -> bool {
    let (Ok(text), Ok(result_text)) = (merganser_text::decode(expected), std::str::from_utf8(result)) else {
        return expected == result;
    };
    match (serde_json::from_str::<Value>(&text), serde_json::from_str::<Value>(result_text)) {
        (Ok(expected), Ok(result)) => expected == result,
        _ => expected == result || text.lines().eq(result_text.lines()),
    }
}

pub(super) fn run(args: RunArgs, output: Output) -> Result<Exit> {
    let (kind, value, content_type, reason, exit) =
        match Merger::load(&args.plugin, &args.call, output)?.merge(&args.files)? {
            Answer::Value(value) => ("merged", Some(value), None, None, Exit::Ok),
            Answer::Keep { value, content_type } => ("merged", Some(value), content_type, None, Exit::Ok),
            Answer::Delete => (DELETED, None, None, None, Exit::NotFound),
            Answer::Unresolved(reason) => (UNRESOLVED, None, None, Some(reason), Exit::Siblings),
            rejected => {
                let hint = "`validate` should reject whatever `merge` rejects";
                return Err(Failure::new("invalid_value", laws::describe(&rejected), hint).into());
            }
        };
    match (&value, output.json) {
        (_, true) => {
            let value = value.as_deref().map(bytes_json);
            output.result(
                String::new,
                || json!({ "result": kind, "value": value, "content_type": content_type, "reason": reason }),
            )?;
        }
        (Some(value), _) => output.raw(value)?,
        (None, _) => output
            .note(reason.map_or("the result is a delete".into(), |reason| format!("unresolved: {reason}"))),
    }
    Ok(exit)
}

pub(super) fn test(args: TestArgs, output: Output) -> Result<Exit> {
    let project = if args.path.is_dir() { &args.path } else { Path::new("") };
    let directory = args.conflicts.clone().unwrap_or_else(|| project.join("conflicts"));
    let mut conflicts = if directory.exists() { local::entries(&directory)? } else { Vec::new() };
    conflicts.retain(|conflict| conflict.is_dir());
    if conflicts.is_empty() {
        let hint = "create one subdirectory for each conflict, as `merganser plugin test --help` describes";
        return Err(
            Failure::new("file", format!("there is no conflict in {}", directory.display()), hint).into()
        );
    }
    let merger = Merger::load(&args.path, &args.call, output)?;
    let outcome = |conflict: &PathBuf| {
        let name = conflict.file_name().unwrap_or_default().to_string_lossy().into_owned();
        (name, merger.test(conflict).unwrap_or_else(|error| vec![format!("{error:#}")]))
    };
    let outcomes: Vec<(String, Vec<String>)> = conflicts.iter().map(outcome).collect();
    let failed = outcomes.iter().filter(|(_, problems)| !problems.is_empty()).count();
    output.result(
        || {
            let mut text = String::new();
            for (name, problems) in &outcomes {
                text += &format!("  {}  {}\n", if problems.is_empty() { "ok    " } else { "FAILED" }, clean(name));
                text.extend(problems.iter().map(|line| format!("      {line}\n")));
            }
            let legend = if failed > 0 { " (- expected, + result)" } else { "" };
            format!("{text}{} passed, {failed} failed{legend}", outcomes.len() - failed)
        },
        || {
            let conflicts = outcomes.iter().map(|(name, problems)| json!({ "name": name, "passed": problems.is_empty(), "problems": problems }));
            json!({ "failed": failed, "conflicts": conflicts.collect::<Vec<_>>() })
        },
    )?;
    Ok(if failed == 0 { Exit::Ok } else { Exit::Error })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_file_may_be_saved_by_any_editor() {
        let rows: [(&[u8], &[u8], bool); 7] = [
            (b"{\r\n  \"b\": 2, \"a\": 1\r\n}\r\n", br#"{"a":1,"b":2}"#, true),
            (b"\xef\xbb\xbfred\r\nblue", b"red\nblue\n", true),
            (b"\xff\xfea\0", b"a", true),
            (b"\xff\x00", b"\xff\x00", true),
            (br#"{"a":1}"#, br#"{"a":2}"#, false),
            (b"red\nblue\n", b"blue\nred\n", false),
            (b"\xff\x00", b"\xff\x01", false),
        ];
        for (expected, result, is_equal) in rows {
            assert_eq!(is_equivalent(expected, result), is_equal, "{}", expected.escape_ascii());
        }
    }
}
