//! Decides whether another module can take over a lattice keyspace, so that the change needs no force.
//!
//! The module must read the stored states, and answer as the attached one does. A request has time for only one page
//! of a dry run, so states from the attached module's generator stand in for the other keys, and for those that are
//! written meanwhile.

use super::answers::Plugin;
use super::dry_run::{self, DryRuns};
use super::{Keyspace, states};
use crate::services::plugin_config::{code, not_now};
use bytes::Bytes;
use merganser_core::model::catalog::{KeyspaceEntry, PluginRef, Right, Settings};
use merganser_plugin_host::printable;
use merganser_proto::v1::{self, PolicyAnswer, dry_run_request::Candidate, policy_answer::Kind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// The most states that are generated, and the time after which no further one is.
const GENERATED_MAX: u8 = 16;
const GENERATING_TIME: Duration = Duration::from_secs(2);
const GENERATED_KEY: &str = "generated";
/// The length to which a reason truncates a key.
const KEY_BYTES: usize = 100;

/// A change of a lattice keyspace's module.
pub(crate) struct LatticeChange {
    pub(crate) from: PluginRef,
    pub(crate) to: PluginRef,
    /// The keyspace's settings after the change.
    pub(crate) settings: Settings,
    pub(crate) is_rollback: bool,
}

impl LatticeChange {
    /// Returns why the new module is not compatible, if it is not.
    pub(super) async fn obstacle(
        self,
        keyspace: &Keyspace<'_>,
        dry_runs: &DryRuns,
    ) -> Result<Option<String>, Status> {
        let request = v1::DryRunRequest {
            candidate: Some(Candidate::Plugin(self.to.hash.to_string())),
            plugin_config: Some(self.settings.plugin_config.clone()),
            plugin_budget: self.settings.plugin_budget.unwrap_or_default(),
            ..Default::default()
        };
        let page = dry_runs.page(keyspace, request).await?;
        for finding in &page.findings {
            let (Some(before), Some(after)) = (&finding.before, &finding.after) else { continue };
            if let Some((fault, details)) = self.fault(before, after, &finding.diff) {
                // The right to attach a plugin does not include the right to read keys.
                if !keyspace.requester().has(Right::Read, &keyspace.entry.name) {
                    return Ok(Some(format!("{fault} a stored state")));
                }
                let key = printable(&String::from_utf8_lossy(&finding.key), KEY_BYTES);
                return Ok(Some(format!("{fault} the state of the key {key:?} ({details})")));
            }
        }
        // An older module need not read all that a newer one could have written. Generated states say nothing if all
        // keys were tried, or if the stored ones are still the older module's.
        let is_repaired =
            |finding: &v1::DryRunFinding| !has_failed(&finding.after) && has_failed(&finding.before);
        if self.is_rollback && (page.next.is_empty() || page.findings.iter().any(is_repaired)) {
            return Ok(None);
        }
        let (host, entry) = (Arc::clone(&keyspace.shared().host), Arc::clone(&keyspace.entry));
        let generated = move || {
            let proposed = KeyspaceEntry { settings: self.settings.clone(), ..KeyspaceEntry::clone(&entry) };
            let candidate = Plugin { code: code(&host, self.to.hash)?, entry: &proposed, is_candidate: true };
            self.obstacle_in_generated(&Plugin::attached(&host, &self.from, &entry)?, &candidate)
        };
        keyspace.compute(generated).await
    }

    fn obstacle_in_generated(&self, attached: &Plugin, candidate: &Plugin) -> Result<Option<String>, Status> {
        let (key, until) = (Bytes::from(GENERATED_KEY), Instant::now() + GENERATING_TIME);
        for seed in 0..GENERATED_MAX {
            let state = match attached.code.generate(&[seed]) {
                Ok(Some(state)) => state,
                Err(failure @ merganser_plugin_host::Failure::Host(_)) => return Err(not_now(failure)),
                // A faulty generator must not keep its module attached.
                Ok(None) | Err(_) => break,
            };
            let states::Compared { before, after, .. } = states::compare(attached, candidate, &key, &state)?;
            if before.content != after.content
                && let Some((fault, details)) = self.fault(&before, &after, &dry_run::diff(&before, &after))
            {
                return Ok(Some(format!("{fault} a state that the attached module can write ({details})")));
            }
            if Instant::now() > until {
                break;
            }
        }
        Ok(None)
    }

    /// Returns what is wrong with an answer that differs from the attached module's, and the details.
    fn fault(&self, before: &PolicyAnswer, after: &PolicyAnswer, diff: &[String]) -> Option<(&str, String)> {
        match (before.kind(), after.kind()) {
            // A state that is unreadable already gets no worse.
            (Kind::Failed, _) => None,
            (_, Kind::Failed) => Some(("cannot read", after.reason.clone())),
            // Getting the earlier answers back is the purpose of a rollback.
            _ if self.is_rollback => None,
            _ => Some(("gives another answer for", diff[..diff.len().min(2)].join(", "))),
        }
    }
}

fn has_failed(answer: &Option<PolicyAnswer>) -> bool {
    answer.as_ref().is_some_and(|answer| answer.kind() == Kind::Failed)
}
