//! A partial update of a keyspace's settings. Whether the update is allowed is checked in `cluster::metadata`.

use super::{CONFLICT_LOG_MS_DEFAULT, Compaction, DeleteSemantics, OnUnvalidated, Policy, Settings};
use crate::base::record::Durability;
use crate::base::ring::ReplicationFactor;
use bytes::Bytes;

/// A partial update of a keyspace's settings. A field that is `None` is left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Replicas of each key. Must equal the current value.
    pub n: Option<u32>,
    /// The replicas in each datacenter. Must equal the current value.
    pub copies: Option<ReplicationFactor>,
    /// Replicas that must answer a read.
    pub r: Option<u32>,
    /// Replicas that must hold a write.
    pub w: Option<u32>,
    /// The conflict policy. A policy with a plugin pins the plugin's hash.
    pub policy: Option<Policy>,
    /// Configuration that is passed to the plugin.
    pub plugin_config: Option<Bytes>,
    /// The plugin's resource budget. `Some(None)` uses the budget that the plugin declares.
    pub plugin_budget: Option<Option<u32>>,
    /// Whether a delete or a concurrent value wins.
    pub delete_semantics: Option<DeleteSemantics>,
    /// When a replica may acknowledge a write.
    pub durability: Option<Durability>,
    /// The number of siblings at which blind puts are refused.
    pub siblings_max: Option<u32>,
    /// The write-back delay. `Some(None)` disables write-back.
    pub write_back_delay_ms: Option<Option<u32>>,
    /// The default time to live. `Some(None)` means that values never expire.
    pub ttl_ms: Option<Option<u64>>,
    /// The per-key rate limit. `Some(None)` removes the limit.
    pub key_rate_max: Option<Option<u32>>,
    /// Whether fallback replicas count towards quorums.
    pub sloppy: Option<bool>,
    /// How to handle a put whose value the plugin could not validate.
    pub on_unvalidated: Option<OnUnvalidated>,
    /// How many earlier values each version keeps.
    pub ancestors: Option<u32>,
    /// Whether puts are merged at write. Turning that on also starts a conflict log, unless `conflict_log_ms` is set.
    pub merge_at_write: Option<bool>,
    /// The retention of the conflict log. `Some(None)` deletes the log.
    pub conflict_log_ms: Option<Option<u64>>,
    /// The retention of the change feed. `Some(None)` ends the feed.
    pub change_feed_ms: Option<Option<u64>>,
    /// The compaction strategy.
    pub compaction: Option<Compaction>,
    /// Returns to the previous policy, before the other fields are applied.
    pub rollback: bool,
    /// Completes a restore, which opens the keyspace to clients.
    pub finish_restore: bool,
    /// Allows attaching a plugin that failed its law check.
    pub allow_unlawful_plugin: bool,
    /// Allows a switch to another lattice module, which a check or the operator has found safe.
    pub force_lattice_change: bool,
    /// Stops keeping the keyspace's former modules, which rules out a rollback.
    pub forget_former_plugins: bool,
}

impl Change {
    /// Returns `settings` with this update applied, apart from `copies`.
    pub fn apply(&self, mut settings: Settings) -> Settings {
        fn set<T: Clone>(field: &mut T, named: &Option<T>) {
            if let Some(value) = named {
                field.clone_from(value);
            }
        }
        set(&mut settings.n, &self.n);
        set(&mut settings.r, &self.r);
        set(&mut settings.w, &self.w);
        set(&mut settings.policy, &self.policy);
        set(&mut settings.plugin_config, &self.plugin_config);
        set(&mut settings.plugin_budget, &self.plugin_budget);
        set(&mut settings.delete_semantics, &self.delete_semantics);
        set(&mut settings.durability, &self.durability);
        set(&mut settings.siblings_max, &self.siblings_max);
        set(&mut settings.write_back_delay_ms, &self.write_back_delay_ms);
        set(&mut settings.ttl_ms, &self.ttl_ms);
        set(&mut settings.key_rate_max, &self.key_rate_max);
        set(&mut settings.sloppy, &self.sloppy);
        set(&mut settings.on_unvalidated, &self.on_unvalidated);
        set(&mut settings.ancestors, &self.ancestors);
        if self.merge_at_write == Some(true) && !settings.merge_at_write {
            settings.conflict_log_ms.get_or_insert(CONFLICT_LOG_MS_DEFAULT);
        }
        set(&mut settings.merge_at_write, &self.merge_at_write);
        set(&mut settings.conflict_log_ms, &self.conflict_log_ms);
        set(&mut settings.change_feed_ms, &self.change_feed_ms);
        set(&mut settings.compaction, &self.compaction);
        settings.restore.iter_mut().for_each(|restore| restore.is_complete |= self.finish_restore);
        settings
    }
}
