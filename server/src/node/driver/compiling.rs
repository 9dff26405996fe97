//! Lets clients retry a request that fails because this node or the coordinator has not compiled its plugin yet.
//!
//! Core reports every missing answer of a plugin as `Unresolved`, which clients do not retry.

use merganser_core::base::id::{ClientTicket, PluginHash};
use merganser_core::model::request::{Outcome, Problem, UnresolvedCause};
use std::collections::BTreeSet;

const RETRY_AFTER_MS: u32 = 500;

#[derive(Default)]
pub(super) struct Compiling {
    /// The modules whose compilation has ended, with or without success.
    finished: BTreeSet<PluginHash>,
    /// The requests in flight that arrived before that.
    early: BTreeSet<ClientTicket>,
}

impl Compiling {
    pub(super) fn finish(&mut self, plugin: PluginHash) {
        self.finished.insert(plugin);
    }

    /// Forgets all modules except these and the built-in ones.
    pub(super) fn keep(&mut self, uploaded: &BTreeSet<PluginHash>) {
        let built_in = merganser_plugin_host::built_in();
        self.finished
            .retain(|hash| uploaded.contains(hash) || built_in.iter().any(|known| known.hash.0 == hash.0));
    }

    pub(super) fn on_request(&mut self, ticket: ClientTicket, plugin: PluginHash) {
        if !self.finished.contains(&plugin) {
            self.early.insert(ticket);
        }
    }

    pub(super) fn on_reply(&mut self, ticket: ClientTicket, outcome: &mut Outcome) {
        let is_early = self.early.remove(&ticket);
        let Outcome::Failed(Problem::Unresolved { cause, .. }) = outcome else { return };
        if is_early || *cause == UnresolvedCause::Compiling {
            *outcome = Outcome::Failed(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compiling_coordinator_is_retryable() {
        let problem = Problem::Unresolved { cause: UnresolvedCause::Compiling, reason: String::new() };
        let mut outcome = Outcome::Failed(problem);
        Compiling::default().on_reply(ClientTicket(1), &mut outcome);
        assert!(matches!(outcome, Outcome::Failed(Problem::Overloaded { .. })));
    }

    #[test]
    fn only_early_requests_become_retryable() {
        let (mut compiling, plugin) = (Compiling::default(), PluginHash([1; 32]));
        compiling.on_request(ClientTicket(1), plugin);
        compiling.finish(plugin);
        compiling.on_request(ClientTicket(2), plugin);
        compiling.keep(&BTreeSet::new());
        compiling.on_request(ClientTicket(3), plugin);
        for (ticket, is_retryable) in [(1, true), (2, false), (3, true)] {
            let mut outcome = Outcome::Failed(Problem::plugin_failed("no answer"));
            compiling.on_reply(ClientTicket(ticket), &mut outcome);
            assert_eq!(matches!(outcome, Outcome::Failed(Problem::Overloaded { .. })), is_retryable);
        }
    }
}
