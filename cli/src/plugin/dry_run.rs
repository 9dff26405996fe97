//! `plugin dry-run`: has a node run a candidate plugin on a keyspace's real conflicts or states, and adds up its pages.

use super::local;
use crate::{
    args::Global,
    conflicts,
    failure::{Exit, Failure},
    output::{Output, size},
};
use anyhow::Result;
use clap::Args;
use merganser_client::proto::{self, DryRunFinding, dry_run_request::Candidate, policy_answer::Kind};
use merganser_core::model::plugin::MODULE_BYTES_MAX;
use merganser_plugin_host::BUDGET_MAX;
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
};

#[derive(Debug, Args)]
pub(crate) struct DryRunArgs {
    /// The name of the keyspace.
    keyspace: String,
    /// The name or hash of a plugin of the cluster; or a .wasm file or a project directory such as ./cart, which
    /// is not stored.
    #[arg(default_value = ".")]
    plugin: PathBuf,
    /// The plugin's configuration file [default: the keyspace's configuration].
    #[arg(long, value_name = "FILE")]
    plugin_config: Option<PathBuf>,
    /// The budget of each call, as in `keyspace create --plugin-budget` [default: the keyspace's].
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=BUDGET_MAX.into()))]
    plugin_budget: Option<u32>,
    /// How many changed answers to show, and how many failures. All are counted.
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    show: usize,
}

#[derive(Default)]
struct Report {
    plugin_hash: String,
    open: u64,
    logged: u64,
    states: u64,
    without_base: u64,
    changed: Findings,
    failed: Findings,
    cost: proto::PluginCost,
}

#[derive(Default)]
struct Findings {
    count: u64,
    /// The last ones, because the node keeps only the inputs of its most recent failures.
    shown: VecDeque<DryRunFinding>,
}

pub(super) async fn run(args: DryRunArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut request = proto::DryRunRequest {
        keyspace: args.keyspace,
        candidate: Some(candidate(&args.plugin, global, output).await?),
        plugin_config: args.plugin_config.map(|file| local::read(&file, output)).transpose()?,
        plugin_budget: args.plugin_budget.unwrap_or_default(),
        ..Default::default()
    };
    let conflicts = conflicts::connect(global).await?;
    let (mut report, bar) = (Report::default(), output.bar(0, "{human_pos} tried {wide_msg}"));
    loop {
        let page = conflicts.dry_run(request.clone()).await?;
        request.page = page.next.clone();
        report.add(page, args.show);
        bar.set_position(report.tried());
        if request.page.is_empty() {
            break;
        }
    }
    bar.finish_and_clear();
    output.result(|| report.text(), || report.json())?;
    Ok(if report.failed.count == 0 { Exit::Ok } else { Exit::Error })
}

/// A name is never taken for a directory, because a project is usually named like the plugin that was pushed from it.
async fn candidate(given: &Path, global: &Global, output: Output) -> Result<Candidate> {
    let is_name = |text: &&str| {
        !text.contains('/') && !text.starts_with('.') && !text.to_lowercase().ends_with(".wasm")
    };
    if let Some(name) = given.to_str().filter(is_name) {
        // The name could move to another module between two pages.
        let name = name.strip_prefix("resolver:").or(name.strip_prefix("lattice:")).unwrap_or(name);
        let plugin = global.admin().await?.plugin(name).await?;
        return Ok(Candidate::Plugin(hex::encode(&plugin.hash)));
    }
    let (path, module) = super::module(given, output)?;
    if module.len() as u64 > MODULE_BYTES_MAX {
        let what =
            format!("{} has {} bytes, and the limit is {MODULE_BYTES_MAX}", path.display(), module.len());
        return Err(Failure::new("too_large", what, "build it with `merganser plugin build`").into());
    }
    Ok(Candidate::Module(module.into()))
}

impl Report {
    fn add(&mut self, page: proto::DryRunReply, shown_max: usize) {
        self.plugin_hash = hex::encode(&page.plugin_hash);
        self.open += u64::from(page.open);
        self.logged += u64::from(page.logged);
        self.states += u64::from(page.states);
        self.without_base += u64::from(page.without_base);
        let (total, cost) = (&mut self.cost, page.cost.unwrap_or_default());
        (total.fuel, total.fuel_max) = (total.fuel + cost.fuel, total.fuel_max.max(cost.fuel_max));
        (total.micros, total.micros_max) =
            (total.micros + cost.micros, total.micros_max.max(cost.micros_max));
        total.memory_bytes_max = total.memory_bytes_max.max(cost.memory_bytes_max);
        for finding in page.findings {
            let findings = if failure(&finding).is_some() { &mut self.failed } else { &mut self.changed };
            findings.count += 1;
            findings.shown.push_back(finding);
            if findings.shown.len() > shown_max {
                findings.shown.pop_front();
            }
        }
    }

    fn tried(&self) -> u64 {
        self.open + self.logged + self.states
    }

    fn unchanged(&self) -> u64 {
        self.tried() - self.changed.count - self.failed.count
    }

    fn text(&self) -> String {
        let Report { open, logged, states, changed, failed, cost, .. } = self;
        if self.tried() == 0 {
            return "the plugin was not called: the keyspace has no open or logged conflict that needs one, and \
                no state of a lattice"
                .into();
        }
        let (tried, unlogged) = match states {
            0 => (format!("{open} open and {logged} logged conflicts"), "open"),
            _ => (format!("{states} stored states"), "stored"),
        };
        let mut lines = [changed.lines("changed", unlogged), failed.lines("failed", unlogged)].concat();
        lines.push(format!(
            "{tried}: {} unchanged, {} changed, {} failed",
            self.unchanged(),
            changed.count,
            failed.count
        ));
        if self.without_base > 0 {
            lines.push(format!("{} of the open conflicts lack a common ancestor", self.without_base));
        }
        lines.push(format!(
            "cost of one: {} µs and {} fuel on average; at most {} µs, {} fuel and {} of memory",
            cost.micros / self.tried(),
            cost.fuel / self.tried(),
            cost.micros_max,
            cost.fuel_max,
            size(cost.memory_bytes_max)
        ));
        lines.join("\n")
    }

    fn json(&self) -> Value {
        let findings = self.changed.shown.iter().chain(&self.failed.shown);
        json!({
            "plugin_hash": self.plugin_hash,
            "open": self.open,
            "logged": self.logged,
            "states": self.states,
            "without_base": self.without_base,
            "unchanged": self.unchanged(),
            "changed": self.changed.count,
            "failed": self.failed.count,
            "findings": findings.map(conflicts::json::finding).collect::<Vec<_>>(),
            "cost": {
                "fuel": self.cost.fuel,
                "fuel_max": self.cost.fuel_max,
                "micros": self.cost.micros,
                "micros_max": self.cost.micros_max,
                "memory_bytes_max": self.cost.memory_bytes_max,
            },
        })
    }
}

impl Findings {
    /// `unlogged` names the source of a finding that is not from the log.
    fn lines(&self, verb: &str, unlogged: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for finding in &self.shown {
            let source = if finding.entry_id.is_empty() {
                unlogged.into()
            } else {
                format!("entry {}", finding.entry_id)
            };
            lines.push(format!(
                "{verb}: {} ({source})",
                conflicts::text::key(&finding.key, &finding.sort_key)
            ));
            let details = failure(finding).map_or_else(|| finding.diff.clone(), conflicts::text::reason);
            lines.extend(details.iter().map(|line| format!("    {line}")));
            if let Some(paths) = finding.after.as_ref().and_then(conflicts::text::discarded) {
                lines.push(format!("    discarded: {paths}"));
            }
        }
        let more = self.count - self.shown.len() as u64;
        lines.extend((more > 0).then(|| format!("{more} more {verb}; raise --show to see them")));
        lines
    }
}

fn failure(finding: &DryRunFinding) -> Option<&proto::PolicyAnswer> {
    finding.after.as_ref().filter(|answer| answer.kind() == Kind::Failed)
}
