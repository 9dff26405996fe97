//! `plugin check`: tests the plugin laws offline, with the engine and the limits of a node.
//!
//! The command prints one line for each law, with the smallest counterexample that it found if the law is
//! violated. The exit code is 1 if the plugin must be rejected, it rejects a sample, a warning is denied, or a law
//! could not be tried. This is randomized testing, not a proof; the same seed tries the same cases.

use super::{
    build::loaded_json,
    local::{self, CallArgs},
    report_json,
};
use crate::{
    args::duration,
    failure::{Exit, Failure},
    output::Output,
};
use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use merganser_plugin_host::{
    Host, KeyInfo, Loaded, World,
    laws::{self, Corpus, Law, Options, Report, SETTINGS_FILE},
};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// The check before an upload is short, because the cluster then runs its own.
const CASES_BEFORE_PUSH: u32 = 50;
const DEADLINE_BEFORE_PUSH: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The Wasm module, the directory of its project, which is then built first, or the name of a built-in
    /// plugin.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// A file with a valid sample value (a state, for a lattice), or a directory of such files. The check
    /// fails if the plugin rejects one.
    #[arg(long, value_name = "PATH")]
    sample: Vec<PathBuf>,
    /// For replicated types: a file with a sample operation, or a directory of such files.
    #[arg(long, value_name = "PATH")]
    operation: Vec<PathBuf>,
    #[command(flatten)]
    call: CallArgs,
    /// The random seed; the same seed tries the same cases.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of test cases for each law.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    cases: u32,
    /// Stop after this much time, even if not all cases were tried.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    deadline: Duration,
    /// Fail on every warning about a law, and not only on lost data (L11) [default: as in the project's
    /// merganser-plugin.toml, or else false].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    deny_warnings: Option<bool>,
    /// Accept the warnings about these laws, such as L4 or L11.
    #[arg(long, value_name = "LAW", value_delimiter = ',', value_parser = law)]
    allow: Vec<Law>,
    /// Run only the counterexamples in this file, which holds the output of `plugin check --json`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["sample", "operation", "seed", "cases", "deadline", "key", "deny_warnings", "allow"])]
    replay: Option<PathBuf>,
}

/// Parses the number of a law, such as `L4`.
pub(super) fn law(text: &str) -> Result<Law, <Law as std::str::FromStr>::Err> {
    text.trim().parse()
}

pub(super) fn run(args: CheckArgs, output: Output) -> Result<Exit> {
    let (host, loaded) = local::open(&args.path, output)?;
    let key = args.call.key_info(output)?;
    if let Some(file) = &args.replay {
        return replay(&host, &loaded, &key, file, output);
    }
    if !args.operation.is_empty() && loaded.world != World::ReplicatedType {
        output.warn(format!(
            "warning: --operation has no effect, because a {} has no operations",
            loaded.world
        ));
    }
    let (values, operations) = (samples(&args.sample, output)?, samples(&args.operation, output)?);
    let corpus = Corpus { key, values, conflicts: Vec::new(), operations };
    let options = Options { deadline: Some(args.deadline), ..Options::new(args.seed, args.cases) };
    let mut report = check(&host, &loaded, &corpus, options, output);
    report.settings.deny_warnings = args.deny_warnings.unwrap_or(report.settings.deny_warnings);
    report.settings.allow.extend(args.allow);
    output.result(
        || format!("{} {} ({})\n{report}", loaded.description.name, loaded.description.version, loaded.world),
        || {
            let mut value = report_json::of(&report);
            value["plugin"] = loaded_json(&loaded);
            value
        },
    )?;
    if !report.rejected_samples.is_empty() {
        return Ok(Exit::Error);
    }
    let denied = report.denied();
    let is_accepted = |law| report.settings.deny_warnings || report.settings.allow.contains(&law);
    match denied.first().map(|law| law.number()) {
        _ if report.refused() => {}
        Some(law) => output.note(format!(
            "if that is intended, pass `--allow {law}`, or add \"{law}\" to `allow` in {SETTINGS_FILE}"
        )),
        None if report.warnings().all(|finding| is_accepted(finding.law)) => {}
        None => output.note("pass --deny-warnings to fail on these warnings"),
    }
    Ok(if report.refused() || !denied.is_empty() || !report.is_complete() { Exit::Error } else { Exit::Ok })
}

/// Checks the laws, with a progress bar.
fn check(host: &Host, loaded: &Loaded, corpus: &Corpus, options: Options<'_>, output: Output) -> Report {
    let bar = output.bar(options.cases.into(), "{bar:32} {pos}/{len} cases of each law");
    let progress = |rounds: u32| bar.set_position(rounds.into());
    let report = laws::check(host, &loaded.hash, corpus, Options { progress: &progress, ..options });
    bar.finish_and_clear();
    report
}

/// Evaluates the counterexamples of an earlier check, and fails if any of them still violates a law.
fn replay(host: &Host, loaded: &Loaded, key: &KeyInfo, file: &Path, output: Output) -> Result<Exit> {
    let cases = report_json::counterexamples(file)?;
    let count = cases.len();
    let replayed =
        cases.into_iter().filter_map(|(law, case)| laws::replay(host, &loaded.hash, key, law, case));
    let violated: Vec<_> = replayed.collect();
    output.result(
        || {
            let lines = violated.iter().map(|(law, example)| {
                format!("  BROKEN  {}  {}\n{example}\n", law.number(), law.meaning(loaded.world))
            });
            format!(
                "{}{} of {count} counterexamples still violate a law",
                lines.collect::<String>(),
                violated.len()
            )
        },
        || {
            let findings = violated.iter().map(|(law, example)| {
                json!({ "law": law.number(), "counterexample": report_json::of_example(example) })
            });
            json!({ "replayed": count, "findings": findings.collect::<Vec<_>>() })
        },
    )?;
    Ok(if violated.is_empty() { Exit::Ok } else { Exit::Error })
}

/// Fails if the module violates a binding law or has a denied warning, and prints all other warnings. The cluster
/// would store such a module, and the plugin's name would then refer to it.
pub(super) fn before_push(
    module: &[u8],
    values: &[PathBuf],
    operations: &[PathBuf],
    allow: &[Law],
    output: Output,
) -> Result<()> {
    let (host, loaded) = local::load("the module", module, output)?;
    let options = Options { deadline: Some(DEADLINE_BEFORE_PUSH), ..Options::new(1, CASES_BEFORE_PUSH) };
    let (values, operations) = (samples(values, output)?, samples(operations, output)?);
    let mut report =
        check(&host, &loaded, &Corpus { values, operations, ..Corpus::default() }, options, output);
    report.settings.allow.extend(allow);
    if let Some((index, why)) = report.rejected_samples.first() {
        let what = format!("the plugin rejects sample {}: {why}", index + 1);
        let hint = "make it read that value, or leave out the sample";
        return Err(Failure::new("invalid_value", what, hint).into());
    }
    if report.refused() || !report.denied().is_empty() {
        let flag = match report.denied().first() {
            Some(law) if !report.refused() => format!("--allow {}", law.number()),
            _ => "--unchecked".into(),
        };
        let hint = format!("investigate with `merganser plugin check`, or upload it anyway with `{flag}`");
        return Err(Failure::new("unlawful", format!("the plugin violates a law:\n{report}"), hint).into());
    }
    // What the short deadline left untried is for the cluster's check to report.
    let is_complete = report.is_complete() || report.deadline_passed;
    let report = Report { deadline_passed: false, ..report };
    // A plugin without a generator or samples must remain possible to upload.
    let unchecked = (!is_complete).then(|| "the laws could not be checked".to_owned());
    let violated = report.warnings().map(|finding| {
        format!("the plugin violates {}, {}", finding.law.number(), finding.law.meaning(loaded.world))
    });
    for warning in unchecked.into_iter().chain(violated).chain(report.notes()) {
        output.warn(format!("warning: {warning}; see `merganser plugin check`"));
    }
    Ok(())
}

/// Reads the samples. A directory contributes its files, sorted by name.
fn samples(paths: &[PathBuf], output: Output) -> Result<Vec<Bytes>> {
    let mut files = Vec::new();
    for path in paths {
        match path.is_dir() {
            true => files.extend(local::entries(path)?.into_iter().filter(|entry| entry.is_file())),
            false => files.push(path.clone()),
        }
    }
    files.iter().map(|file| local::read(file, output)).collect()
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
