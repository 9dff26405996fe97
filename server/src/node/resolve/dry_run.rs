//! Plugin calls whose answers are only reported, for explanations and dry runs.
//!
//! They bypass the lanes, circuit breakers, logs and metrics of real calls.

use super::convert;
use super::steps::{self, Outcome};
use super::three_way::Conflict;
use merganser_core::model::plugin::{PluginAnswer, PluginCall};
use merganser_plugin_host::{DryRun, Failure, Stats};
use parking_lot::FairMutex;

/// The result of [`call`].
pub(crate) struct Called {
    pub(crate) answer: PluginAnswer,
    pub(crate) stats: Stats,
    /// Identifies the kept input of a failed call.
    pub(crate) input_id: Option<String>,
}

/// Makes a call as a worker would, and blocks until it ends. Fails if the node, not the plugin, is at fault.
pub(crate) fn call(plugin: &DryRun, call: PluginCall) -> Result<Called, Failure> {
    let (world, conflict) = (Some(plugin.loaded().world), Conflict::of(&call));
    let mut input_id = None;
    let Outcome { answer, stats, report } =
        steps::run(world, plugin.limits(), &convert::call(call), conflict.as_ref(), |call, _| {
            let (answer, stats, id, report) = plugin.call_with_report(call);
            input_id = id;
            (answer, stats, report)
        });
    match answer {
        Err(failure @ Failure::Host(_)) => Err(failure),
        answer => Ok(Called { answer: convert::answer(answer, report), stats, input_id }),
    }
}

/// Like [`call`], for a plugin or configuration that no keyspace uses yet. These calls take turns, which leaves one
/// of the host's two slots to explanations however slow a candidate is.
pub(crate) fn call_candidate(plugin: &DryRun, candidate_call: PluginCall) -> Result<Called, Failure> {
    // Like the host, this belongs to the process.
    static TURN: FairMutex<()> = FairMutex::new(());
    let _turn = TURN.lock();
    call(plugin, candidate_call)
}
