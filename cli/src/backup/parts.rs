//! The flags of a backup or restore in parts, and what a part prints.

use super::nodes::Nodes;
use super::report::{self, counted, if_nodes_are_down, with_progress};
use super::restore::RestoreArgs;
use super::salvage::Losses;
use super::store::Objects;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use merganser_backup::{Job, Loss, Outcome, Part, Repository, Restore, Salvage};
use serde_json::{Value, json};
use std::cell::RefCell;

pub(super) const NODES_DOWN_HINT: &str = "start the nodes that are down, and run the command again";

#[derive(Debug, Args)]
pub(super) struct JobArgs {
    /// Do only one of up to 256 parts, counted from 0: four processes use 0/4 to 3/4.
    #[arg(long, value_name = "INDEX/COUNT", value_parser = parse, requires = "job", help_heading = "Work in parts")]
    part: Option<Part>,
    /// The name that the parts share. Choose a new one each time, except to repeat a part.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), requires = "part", help_heading = "Work in parts")]
    job: Option<String>,
}

impl JobArgs {
    pub(super) fn job(&self) -> Option<Job<'_>> {
        Some(Job { name: self.job.as_deref()?, part: self.part? })
    }
}

pub(super) fn parse(text: &str) -> Result<Part, String> {
    let (index, count) = crate::args::index_of_count(text, "parts", Part::COUNT_MAX)?;
    Ok(Part { index, count })
}

/// Returns the fields that the result of every part has.
pub(super) fn job_json(job: Job<'_>) -> Value {
    json!({ "name": job.name, "part": job.part.index, "parts": job.part.count })
}

/// Runs one part's import or comparison for each keyspace. `failures` has the keyspaces that the backup lacks.
pub(super) async fn restore(
    repository: &Repository<Objects>,
    nodes: &Nodes,
    plan: &[Restore<'_>],
    job: Job<'_>,
    args: &RestoreArgs,
    mut failures: Vec<(String, anyhow::Error)>,
    output: Output,
) -> Result<Exit> {
    let (mut lines, mut keyspaces) = (Vec::new(), Vec::new());
    for restore in plan {
        let (name, losses) = (restore.name, RefCell::new(Losses::default()));
        let on_loss = |loss: Loss| losses.borrow_mut().add(name, loss, output);
        let salvage: Salvage = if args.salvage { Some(&on_loss) } else { None };
        let work = async {
            match args.compare {
                true => repository.compare_part(nodes, restore, job, salvage).await,
                false => repository.import_part(nodes, restore, job, salvage).await,
            }
        };
        let outcome = with_progress(output, &repository.progress, work).await;
        let outcome = outcome.map_err(|error| if_nodes_are_down(error, NODES_DOWN_HINT))?;
        // A part names its losses only once, and succeeds when it is repeated.
        if let Outcome::Finished(restored) = &outcome
            && restored.has_losses
        {
            let (keys, saved) = (counted(restored.keys, "key"), restore.saved.keys());
            let what = format!(
                "the keyspace is open, but was salvaged: it got {keys}, and the backup lists {saved}"
            );
            let failure =
                Failure::new("restore_incomplete", what, "the parts listed their losses in the first round");
            failures.push((name.to_owned(), failure.into()));
        }
        let is_open = !matches!(outcome, Outcome::Awaits(_));
        let (status, awaited) = match outcome {
            Outcome::Awaits(parts) if parts.is_empty() => {
                ("imported, but hidden until every part has run again with --compare".to_owned(), parts)
            }
            Outcome::Awaits(parts) => {
                (format!("hidden; the parts {parts:?} have not finished this round"), parts)
            }
            Outcome::Finished(restored) => (
                format!(
                    "restored {}, of which {} expired",
                    counted(restored.keys, "key"),
                    restored.expired_keys
                ),
                Vec::new(),
            ),
            Outcome::FinishedEarlier => ("restored earlier, and left as it is".to_owned(), Vec::new()),
        };
        let losses = losses.take();
        lines.push(format!("{name}: {status}"));
        keyspaces.push(
            json!({ "name": name, "complete": is_open, "awaited_parts": awaited, "lost": losses.json() }),
        );
        if let Some(failure) = losses.failure("this part is imported, but") {
            failures.push((name.to_owned(), failure.into()));
        }
    }
    let mut json = json!({ "job": job_json(job), "keyspaces": keyspaces });
    let exit = report::add_failures(failures, &mut json, output);
    output.result(|| lines.join("\n"), || json)?;
    Ok(exit)
}
