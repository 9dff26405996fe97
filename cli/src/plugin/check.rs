//! `plugin check`: tests the plugin laws offline, with the engine and the limits of a node.
//!
//! The command prints one line for each law, with the smallest counterexample that it found if the law is
//! violated. The exit code is 1 if the plugin must be rejected. This is randomized testing, not a proof; the
//! same seed tries the same cases.

use super::build::loaded_json;
use crate::{
    failure::{Exit, Failure},
    output::{Output, bytes_json},
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use merganser_plugin_host::{
    BUDGET_MAX, KeyInfo, Loaded, Revision, World,
    laws::{self, Corpus, Counterexample, Finding, Report, Verdict},
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The Wasm module, or the directory of its project, which is then built first.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// A file with a valid sample value (a state, for a lattice), or a directory of such files.
    #[arg(long, value_name = "PATH")]
    sample: Vec<PathBuf>,
    /// For replicated types: a file with a sample operation, or a directory of such files.
    #[arg(long, value_name = "PATH")]
    operation: Vec<PathBuf>,
    /// The plugin's configuration file, as in `keyspace create --plugin-config`.
    #[arg(long, value_name = "FILE")]
    plugin_config: Option<PathBuf>,
    /// The budget of each call, as in `keyspace create --plugin-budget` [default: what the plugin declares].
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=BUDGET_MAX.into()))]
    plugin_budget: Option<u32>,
    /// The random seed; the same seed tries the same cases.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of test cases for each law.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    cases: u32,
}

pub(super) fn run(args: CheckArgs, output: Output) -> Result<Exit> {
    let (path, module) = super::module(&args.path, output)?;
    let host = super::host()?;
    let loaded = host.load(&module).map_err(|error| {
        let hint = "start from `merganser plugin new`, or read docs/reference/plugins.md";
        Failure::new("refused", format!("a node would reject {}: {error}", path.display()), hint)
    })?;
    note_revision(&loaded, output);
    if !args.operation.is_empty() && loaded.world != World::ReplicatedType {
        output.warn(format!(
            "warning: --operation has no effect, because a {} has no operations",
            loaded.world
        ));
    }
    let config = match &args.plugin_config {
        Some(file) => read(file, output)?,
        None => Bytes::new(),
    };
    let corpus = Corpus {
        key: KeyInfo { config, budget: args.plugin_budget, ..KeyInfo::default() },
        values: samples(&args.sample, output)?,
        conflicts: Vec::new(),
        operations: samples(&args.operation, output)?,
    };
    let report = laws::check(&host, &loaded.hash, &corpus, args.seed, args.cases);
    output.result(
        || format!("{} {} ({})\n{report}", loaded.description.name, loaded.description.version, loaded.world),
        || {
            let mut value = report_json(&report);
            value["plugin"] = loaded_json(&loaded);
            value
        },
    )?;
    Ok(if report.refused() { Exit::Error } else { Exit::Ok })
}

fn note_revision(loaded: &Loaded, output: Output) {
    if loaded.revision == Revision::First {
        output.note(format!(
            "the plugin was built for the plugin contract of release 7e2c27e, or has no WIT metadata \
             that says otherwise: its budget is {}, and it declares no content types",
            loaded.description.budget
        ));
    }
}

/// The number of cases for each law before an upload: enough to find obvious violations in a second or two.
const CASES_BEFORE_PUSH: u32 = 50;

/// Fails if the module violates a law. Nodes do not repeat this check, so a plugin that is pushed with
/// `--unchecked` is the operator's responsibility.
pub(super) fn before_push(module: &[u8], output: Output) -> Result<()> {
    let host = super::host()?;
    let loaded = host.load(module).map_err(|error| {
        let hint = "start from `merganser plugin new`, or read docs/reference/plugins.md";
        Failure::new("refused", format!("a node would reject the module: {error}"), hint)
    })?;
    note_revision(&loaded, output);
    let report = laws::check(&host, &loaded.hash, &Corpus::default(), 1, CASES_BEFORE_PUSH);
    if report.refused() {
        let hint = "investigate with `merganser plugin check`, or upload it anyway with `--unchecked`";
        return Err(Failure::new("unlawful", format!("the plugin violates a law:\n{report}"), hint).into());
    }
    let (has, needs) = (report.budget, report.budget_needed);
    if has < needs {
        output.note(format!(
            "the plugin's budget is {has}, but the test cases need {needs}: see `merganser plugin \
             check`"
        ));
    }
    Ok(())
}

/// Reads the samples. A directory contributes its files, sorted by name.
fn samples(paths: &[PathBuf], output: Output) -> Result<Vec<Bytes>> {
    let mut samples = Vec::new();
    for path in paths {
        if !path.is_dir() {
            samples.push(read(path, output)?);
            continue;
        }
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut files: Vec<PathBuf> = entries
            .with_context(|| format!("failed to read directory {}", path.display()))?
            .into_iter()
            .map(|entry| entry.path())
            .filter(|path| path.is_file())
            .collect();
        files.sort();
        for file in files {
            samples.push(read(&file, output)?);
        }
    }
    Ok(samples)
}

fn read(path: &Path, output: Output) -> Result<Bytes> {
    super::read_input(path, output).map(Bytes::from)
}

fn report_json(report: &Report) -> Value {
    let finding = |Finding { law, cases, verdict }: &Finding| {
        let (name, example) = match verdict {
            Verdict::Holds => ("holds", None),
            Verdict::NotTried => ("not_tried", None),
            Verdict::Warned(example) => ("warned", Some(example)),
            Verdict::Refused(example) => ("refused", Some(example)),
        };
        json!({
            "law": law.number(),
            "meaning": report.world.map(|world| law.meaning(world)),
            "cases": cases,
            "verdict": name,
            "counterexample": example.map(example_json),
        })
    };
    let rejected = report.rejected_samples.iter();
    json!({
        "refused": report.refused(),
        "seed": report.seed,
        "cases": report.cases(),
        "findings": report.findings.iter().map(finding).collect::<Vec<_>>(),
        "rejected_samples": rejected
            .map(|(index, message)| json!({ "sample": index, "message": message }))
            .collect::<Vec<_>>(),
        "most": {
            "fuel": report.most.fuel,
            "memory_bytes": report.most.memory_bytes,
            "micros": report.most.micros,
        },
        "budget": report.budget,
        "budget_needed": report.budget_needed,
    })
}

fn example_json(example: &Counterexample) -> Value {
    let item = |(label, item): (&String, &merganser_plugin_host::Sibling)| json!({ "label": label, "content": item.content.as_ref().map(|bytes| bytes_json(bytes)) });
    json!({
        "items": example.labels.iter().zip(&example.items).map(item).collect::<Vec<_>>(),
        "left": example.left,
        "right": example.right,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_samples_is_read_in_the_order_of_names() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("b", "2"), ("a", "1")] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let alone = directory.path().join("b");
        let read = samples(&[directory.path().to_owned(), alone], Output::default()).unwrap();
        assert_eq!(read, ["1", "2", "2"]);
        assert!(samples(&[directory.path().join("none")], Output::default()).is_err());
    }
}
