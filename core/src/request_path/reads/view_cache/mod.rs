//! An LRU cache of the plugin results that reads use, bounded in bytes.
//!
//! A call is identified by its key, the plugin, the policy's epoch and configuration, and *which* versions it
//! covers. Values are not hashed, because they may be megabytes long:
//!
//! - Siblings are identified by their dots and the other inputs that the plugin gets: timestamp, content
//!   type, whether it is a delete, and the value's length. A dot has only one value. A second value is a hard
//!   error that is reported wherever two copies meet, and it is distinguished here if its length differs.
//! - Fragments are identified by their claims, which say exactly whose values they contain. Replicas that
//!   joined them in a different order may hold different bytes, but by the lattice laws they hold the same
//!   state, so one join serves for both.
//! - A query is identified by those claims and its path, so a hit saves the join as well.
//!
//! The id describes the actual input, after deletes and expiry have been applied, so an entry cannot become
//! stale. Cached results are only returned to clients: a resolution that will be stored is always recomputed
//! (R3). Failures and rejections are not cached (R7), except for a result that is too large.

use crate::model::catalog::KeyspaceEntry;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::target::Target;
use crate::model::version::{Fragments, KeyState};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The approximate overhead of an entry.
const ENTRY_BYTES: usize = 256;
/// One entry may use at most one over this of the cache.
const SHARE_MAX: usize = 8;

/// The cache key of a plugin call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallId {
    storage_key: Bytes,
    digest: [u8; 16],
}

/// An LRU cache of plugin results.
#[derive(Default)]
pub(crate) struct ViewCache {
    answers: BTreeMap<CallId, Cached>,
    /// The entries, ordered by last use.
    order: BTreeMap<u64, CallId>,
    uses: u64,
    bytes: usize,
}

struct Cached {
    answer: PluginAnswer,
    used: u64,
    bytes: usize,
}

/// Returns the cache key for `call` on the live `state` of a key, or `None` if the call is not cacheable.
pub(super) fn call_id(target: &Target, state: &KeyState, call: &PluginCall) -> Option<CallId> {
    let mut hasher = blake3::Hasher::new();
    policy(&mut hasher, &target.entry)?;
    match (call, state) {
        (PluginCall::Resolve { siblings, .. }, KeyState::Causal(_)) => {
            hasher.update(b"resolve");
            if target.entry.settings.ancestors > 0 {
                // The bases also depend on the versions that the plugin does not get, and on the context.
                hasher.update(&state.digest().0);
            }
            for sibling in siblings {
                number(&mut hasher, sibling.dots.len() as u64);
                for dot in &sibling.dots {
                    hasher.update(&dot.actor.0.to_be_bytes());
                    number(&mut hasher, dot.counter);
                }
                number(&mut hasher, sibling.stamp.millis);
                number(&mut hasher, sibling.stamp.logical.into());
                sized(&mut hasher, sibling.content.as_ref().map(Bytes::len));
                sized(&mut hasher, sibling.content_type.as_ref().map(Bytes::len));
                hasher.update(sibling.content_type.as_deref().unwrap_or_default());
            }
        }
        (PluginCall::Merge { .. }, KeyState::Lattice(fragments)) => {
            hasher.update(b"merge");
            claims(&mut hasher, fragments);
        }
        _ => return None,
    }
    Some(finish(target, &hasher))
}

/// Returns the cache key for a query of the live `state` of a key, or `None` if it has nothing to query.
pub(super) fn query_id(target: &Target, state: &KeyState, path: &[u8]) -> Option<CallId> {
    let KeyState::Lattice(fragments) = state else { return None };
    fragments.valid().next()?;
    let mut hasher = blake3::Hasher::new();
    policy(&mut hasher, &target.entry)?;
    hasher.update(b"query");
    number(&mut hasher, path.len() as u64);
    hasher.update(path);
    claims(&mut hasher, fragments);
    Some(finish(target, &hasher))
}

fn finish(target: &Target, hasher: &blake3::Hasher) -> CallId {
    let mut digest = [0; 16];
    digest.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    CallId { storage_key: target.storage_key.clone(), digest }
}

fn claims(hasher: &mut blake3::Hasher, fragments: &Fragments) {
    number(hasher, fragments.epoch);
    for fragment in fragments.valid() {
        let spans = fragment.claim.spans();
        number(hasher, spans.len() as u64);
        for span in spans {
            hasher.update(&span.actor.0.to_be_bytes());
            number(hasher, span.after);
            number(hasher, span.upto);
        }
    }
}

fn policy(hasher: &mut blake3::Hasher, entry: &KeyspaceEntry) -> Option<()> {
    hasher.update(&entry.settings.policy.plugin()?.hash.0);
    number(hasher, entry.epoch);
    number(hasher, entry.settings.merge_at_write.into());
    number(hasher, entry.settings.plugin_config.len() as u64);
    hasher.update(&entry.settings.plugin_config);
    Some(())
}

fn number(hasher: &mut blake3::Hasher, number: u64) {
    hasher.update(&number.to_be_bytes());
}

fn sized(hasher: &mut blake3::Hasher, size: Option<usize>) {
    number(hasher, size.map_or(0, |size| size as u64 + 1));
}

impl ViewCache {
    /// Returns the cached result, if any.
    pub(super) fn get(&mut self, id: &CallId) -> Option<PluginAnswer> {
        let cached = self.answers.get_mut(id)?;
        self.uses += 1;
        if let Some(id) = self.order.remove(&cached.used) {
            self.order.insert(self.uses, id);
        }
        cached.used = self.uses;
        Some(cached.answer.clone())
    }

    /// Caches a result, unless it is a failure or too large.
    pub(super) fn put(&mut self, id: CallId, answer: &PluginAnswer, bytes_max: usize) {
        let size = match answer {
            PluginAnswer::Value(value) => value.len(),
            PluginAnswer::Keep { value, content_type, report } => {
                value.len()
                    + report.as_ref().map_or(0, |report| report.size_bytes())
                    + content_type.as_ref().map_or(0, Bytes::len)
            }
            PluginAnswer::Delete => 0,
            PluginAnswer::Unresolved(reason) => reason.len(),
            // The same operands would exceed the limit again.
            PluginAnswer::TooLarge { .. } => 0,
            PluginAnswer::Valid
            | PluginAnswer::Rejected { .. }
            | PluginAnswer::Broke(_)
            | PluginAnswer::Failed(_)
            | PluginAnswer::TimedOut => return,
        };
        let bytes = size + id.storage_key.len() + ENTRY_BYTES;
        if bytes > bytes_max / SHARE_MAX {
            return;
        }
        self.remove(&id);
        while self.bytes + bytes > bytes_max {
            let Some((_, oldest)) = self.order.pop_first() else { break };
            self.remove(&oldest);
        }
        self.uses += 1;
        self.bytes += bytes;
        self.order.insert(self.uses, id.clone());
        self.answers.insert(id, Cached { answer: answer.clone(), used: self.uses, bytes });
    }

    fn remove(&mut self, id: &CallId) {
        if let Some(cached) = self.answers.remove(id) {
            self.bytes -= cached.bytes;
            self.order.remove(&cached.used);
        }
    }

    /// Returns the size of the cache.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod view_cache_test;
