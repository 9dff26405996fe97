//! What an operator changes of a keyspace: only the fields that are named.
//!
//! In: fields. Out: the settings with them. Absent: whether the change may be made.

use super::{DeleteSemantics, OnUnvalidated, Policy, Settings};
use crate::record::Durability;
use bytes::Bytes;

/// A field that is None stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Replicas of each key; may only be what it is.
    pub n: Option<u32>,
    /// Replicas that must answer a read.
    pub r: Option<u32>,
    /// Replicas that must hold a write.
    pub w: Option<u32>,
    /// With a plugin: attaches it by its hash.
    pub policy: Option<Policy>,
    /// Handed to the plugin.
    pub plugin_config: Option<Bytes>,
    /// Some(None): as the plugin says.
    pub plugin_budget: Option<Option<u32>>,
    /// Who wins, a delete or a concurrent value.
    pub delete_semantics: Option<DeleteSemantics>,
    /// When a replica counts a write as held.
    pub durability: Option<Durability>,
    /// Blind puts are refused from this many on.
    pub siblings_max: Option<u32>,
    /// Some(None): resolutions are never stored.
    pub write_back_delay_ms: Option<Option<u32>>,
    /// Some(None): values never expire.
    pub ttl_ms: Option<Option<u64>>,
    /// Some(None): no limit.
    pub key_rate_max: Option<Option<u32>>,
    /// Whether stand-ins count.
    pub sloppy: Option<bool>,
    /// What becomes of a put whose value the plugin did not look at.
    pub on_unvalidated: Option<OnUnvalidated>,
    /// Another lattice module is wanted although states of the present one may be stored.
    pub force_lattice_change: bool,
    /// The keyspace never goes back: modules that it used before are kept for it no longer.
    pub forget_former_plugins: bool,
}

impl Change {
    /// `settings` with what is named.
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
        settings
    }
}
