//! `plugin run` and `plugin test`: merge values from files, without a cluster.
//!
//! Both pass the files to the plugin as a node would pass concurrent writes: each is validated first, later
//! files have later timestamps, equal siblings appear once, and a three-way plugin gets two at a time.

use super::local::{self, CallArgs};
use crate::{
    failure::{Exit, Failure},
    output::{Output, bytes_json, clean},
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use merganser_client::VALUE_BYTES_MAX;
use merganser_plugin_host::{
    Answer, Base, Call, Host, KeyInfo, Loaded, Report, Sibling, World, laws, validation,
};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    path::{Path, PathBuf},
};

/// The extension of a file that stands for a delete. Its content is ignored.
const DELETED: &str = "deleted";
/// The extension of an expected result that leaves the siblings.
const UNRESOLVED: &str = "unresolved";
/// The extension of a base that is not known. Its content is ignored.
const LOST: &str = "lost";
/// The size limit of a replayed call. It admits the largest that a node keeps, also if saved as UTF-16.
const CALL_FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Two or more files with concurrent values, oldest first. A file named `*.deleted` stands for a delete.
    #[arg(value_name = "FILE", required_unless_present = "replay", num_args = 2..)]
    files: Vec<PathBuf>,
    /// Repeat exactly the call in this file, which `plugin input` printed.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "base", "base_lost", "CallArgs"])]
    replay: Option<PathBuf>,
    /// The Wasm module, the directory of its project, or the name of a built-in plugin.
    #[arg(long, value_name = "PATH", default_value = ".")]
    plugin: PathBuf,
    /// For a three-way plugin: the file with the common ancestor of all values [default: they have none].
    #[arg(long, value_name = "FILE")]
    base: Option<PathBuf>,
    /// For a three-way plugin: the common ancestor is not known.
    #[arg(long, conflicts_with = "base")]
    base_lost: bool,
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
    /// For a three-way plugin, `base` or `base.*` is the common ancestor, and `base.lost` an unknown one.
    #[arg(long, value_name = "DIR")]
    conflicts: Option<PathBuf>,
    #[command(flatten)]
    call: CallArgs,
}

/// An answer, with its report if a three-way plugin gave one.
type Reported = (Answer, Option<Report>);

struct Merger {
    host: Host,
    loaded: Loaded,
    key: KeyInfo,
    output: Output,
    /// The fuel of the calls that make the result, which excludes validating the input files.
    fuel: Cell<u64>,
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|own| own == extension)
}

impl Merger {
    fn load(plugin: &Path, call: &CallArgs, output: Output) -> Result<Merger> {
        let (host, loaded) = local::open(plugin, output)?;
        Ok(Merger { host, loaded, key: call.key_info(output)?, output, fuel: Cell::new(0) })
    }

    fn call(&self, call: Call) -> Result<Reported> {
        let (answer, stats, report) = self.host.call_with_report(&self.loaded.hash, call);
        self.fuel.set(self.fuel.get() + stats.fuel);
        let hint = "a node would keep the values unmerged; `merganser plugin check` searches for such inputs";
        Ok((answer.map_err(|failure| Failure::new("plugin_failed", failure.to_string(), hint))?, report))
    }

    fn replay(&self, file: &Path) -> Result<Reported> {
        let unusable = |why: String| {
            Failure::new(
                "file",
                format!("{}: {why}", file.display()),
                "pass a file that `merganser plugin input` printed",
            )
        };
        let text = merganser_server::text::read(file, CALL_FILE_BYTES_MAX)
            .map_err(|error| unusable(error.to_string()))?;
        let call =
            Call::from_file(&text).map_err(|error| unusable(format!("it is not a plugin call: {error}")))?;
        let (name, world) = (&self.loaded.description.name, self.loaded.world);
        if !call.is_supported_by(world) {
            let what = format!("{name} is a {world} plugin, and the call was made to another kind");
            return Err(Failure::usage(what, "name the plugin that failed with --plugin").into());
        }
        self.call(call)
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
                World::Resolver | World::ThreeWay => Ok(None),
                world => Err(invalid(format!("a {world} is never given deletes")).into()),
            };
        }
        let value = local::read(file, self.output)?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(invalid(format!("{} bytes, and the limit is {VALUE_BYTES_MAX}", value.len())).into());
        }
        match self.call(Call::Validate { key: self.key.clone(), value: value.clone() })?.0 {
            Answer::Valid => Ok(Some(value)),
            rejected => Err(invalid(laws::describe(&rejected)).into()),
        }
    }

    /// Returns the base for this file. Values that start from a delete have none.
    fn base(&self, file: Option<&Path>, is_lost: bool) -> Result<Base> {
        let (name, world) = (&self.loaded.description.name, self.loaded.world);
        if world != World::ThreeWay && (file.is_some() || is_lost) {
            let what = format!("only a three-way plugin takes a base, and {name} is a {world}");
            return Err(Failure::usage(what, "leave out the base, or use a plugin such as json-merge").into());
        }
        Ok(match file {
            _ if is_lost => Base::Lost,
            Some(file) => {
                self.read(file)?.map_or(Base::None, |value| Base::Value { value, content_type: None })
            }
            None => Base::None,
        })
    }

    fn merge(&self, files: &[PathBuf], base: &Base) -> Result<Reported> {
        let contents = files.iter().map(|file| self.read(file)).collect::<Result<Vec<_>>>()?;
        self.fuel.set(0);
        let key = self.key.clone();
        if matches!(self.loaded.world, World::Lattice | World::ReplicatedType) {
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
        let resolve = Call::Resolve { key: key.clone(), siblings: siblings.clone() };
        let (answer, report) = match &siblings[..] {
            [only] => (only.content.clone().map_or(Answer::Delete, Answer::Value), None),
            [first, others @ ..] if self.loaded.world == World::ThreeWay => {
                let mut total = Some(Report::default());
                let answer = laws::fold(first, others, |left, right| {
                    let (key, base, left, right) = (key.clone(), base.clone(), left.clone(), right.clone());
                    let (answer, report) = self.call(Call::ThreeWay { key, base, left, right })?;
                    match (&mut total, report) {
                        (Some(total), Some(report)) => total.extend(report),
                        _ => total = None,
                    }
                    anyhow::Ok(answer)
                })?;
                (answer, total)
            }
            _ => self.call(resolve.clone())?,
        };
        let mut outcome = Ok(answer);
        if let Some(call) = validation::of_result(&resolve, &outcome) {
            // The fuel that is shown is that of the merge.
            let fuel = self.fuel.get();
            outcome = validation::judge(outcome, self.call(call).map(|(answer, _)| answer));
            self.fuel.set(fuel);
        }
        Ok((outcome?, report))
    }

    /// Returns how the result for a conflict's directory differs from the expected one (nothing if it passes),
    /// and the report of the merge.
    fn test(&self, conflict: &Path) -> Result<(Vec<String>, Option<Report>)> {
        let mut files = local::entries(conflict)?;
        let [expected, bases] = ["expected", "base"].map(|name| {
            files.extract_if(.., |file| file.file_stem().is_some_and(|stem| stem == name)).collect::<Vec<_>>()
        });
        let ([expected], [] | [_], [_, _, ..]) = (&expected[..], &bases[..], &files[..]) else {
            anyhow::bail!(
                "a conflict needs one file named `expected` or `expected.*`, at most one base, and two or more others"
            );
        };
        let base = bases.first().map(PathBuf::as_path);
        let (answer, report) =
            self.merge(&files, &self.base(base, base.is_some_and(|file| has_extension(file, LOST)))?)?;
        let result = laws::describe(&answer);
        let problems =
            match (answer, [DELETED, UNRESOLVED].into_iter().find(|kind| has_extension(expected, kind))) {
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
            };
        Ok((problems, report))
    }
}

/// Returns one line for each path of a report.
fn report_lines(report: Option<&Report>) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(report) = report {
        lines.extend(report.discarded.iter().map(|path| format!("discarded a change at {path:?}")));
        lines.extend(
            report.coincided.iter().map(|path| format!("both sides made the same change at {path:?}")),
        );
    }
    lines
}

fn report_json(report: Option<&Report>) -> Option<Value> {
    report.map(|report| json!({ "discarded": report.discarded, "coincided": report.coincided }))
}

/// Compares a result with a file that a person wrote: JSON by its meaning, and other text apart from its
/// encoding, its line endings and its last newline.
fn is_equivalent(expected: &[u8], result: &[u8]) -> bool {
    let (Ok(text), Ok(result_text)) = (merganser_server::text::decode(expected), std::str::from_utf8(result))
    else {
        return expected == result;
    };
    match (serde_json::from_str::<Value>(&text), serde_json::from_str::<Value>(result_text)) {
        (Ok(expected), Ok(result)) => expected == result,
        _ => expected == result || text.lines().eq(result_text.lines()),
    }
}

pub(super) fn run(args: RunArgs, output: Output) -> Result<Exit> {
    let merger = Merger::load(&args.plugin, &args.call, output)?;
    let answer = match &args.replay {
        Some(file) => merger.replay(file),
        None => merger.merge(&args.files, &merger.base(args.base.as_deref(), args.base_lost)?),
    };
    for entry in merger.host.logs(&merger.loaded.hash).iter().filter(|entry| entry.level != "failure") {
        output.warn(format!("{} {}: {}", entry.level, entry.function, entry.message));
    }
    let (answer, report) = answer?;
    let (kind, value, content_type, reason, exit) = match answer {
        Answer::Value(value) => ("merged", Some(value), None, None, Exit::Ok),
        Answer::Keep { value, content_type } => ("merged", Some(value), content_type, None, Exit::Ok),
        Answer::Valid => ("valid", None, None, None, Exit::Ok),
        Answer::Delete => (DELETED, None, None, None, Exit::NotFound),
        Answer::Unresolved(reason) => (UNRESOLVED, None, None, Some(reason), Exit::Siblings),
        rejected => {
            let hint = "`validate` should reject whatever `merge` rejects";
            return Err(Failure::new("invalid_value", laws::describe(&rejected), hint).into());
        }
    };
    if !output.json {
        for line in report_lines(report.as_ref()) {
            output.note(line);
        }
    }
    match (&value, output.json) {
        (_, true) => {
            let value = value.as_deref().map(bytes_json);
            let report = report_json(report.as_ref());
            output.result(
                String::new,
                || json!({ "result": kind, "value": value, "content_type": content_type, "reason": reason, "report": report, "fuel": merger.fuel.get() }),
            )?;
        }
        (Some(value), _) => output.raw(value)?,
        (None, _) if exit == Exit::Ok => output.note("the value is valid"),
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
        let (problems, report) =
            merger.test(conflict).unwrap_or_else(|error| (vec![format!("{error:#}")], None));
        (name, problems, report)
    };
    let outcomes: Vec<_> = conflicts.iter().map(outcome).collect();
    let failed = outcomes.iter().filter(|(_, problems, _)| !problems.is_empty()).count();
    output.result(
        || {
            let mut text = String::new();
            for (name, problems, report) in &outcomes {
                text += &format!(
                    "  {}  {}\n",
                    if problems.is_empty() { "ok    " } else { "FAILED" },
                    clean(name)
                );
                for line in problems.iter().chain(&report_lines(report.as_ref())) {
                    text += &format!("      {line}\n");
                }
            }
            let legend = if failed > 0 { " (- expected, + result)" } else { "" };
            format!("{text}{} passed, {failed} failed{legend}", outcomes.len() - failed)
        },
        || {
            let conflicts = outcomes.iter().map(|(name, problems, report)| {
                let report = report_json(report.as_ref());
                json!({ "name": name, "passed": problems.is_empty(), "problems": problems, "report": report })
            });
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
