//! Says which module each built-in plugin has at a protocol.

use crate::base::id::PluginHash;
use crate::model::catalog::{PluginEntry, PluginRef, Protocol};
use crate::model::config::Config;
use std::collections::BTreeMap;

/// The built-in modules of all releases. [`Config`] describes the fields.
pub(super) struct BuiltIns {
    current: Vec<PluginEntry>,
    interim: Vec<PluginEntry>,
    replaced: BTreeMap<PluginHash, PluginRef>,
}

impl BuiltIns {
    pub(super) fn of(config: &Config) -> BuiltIns {
        let (current, interim) = (config.built_in.clone(), config.interim.clone());
        BuiltIns { current, interim, replaced: config.replaced.clone() }
    }

    /// Returns the modules that this node can run.
    pub(super) fn embedded(&self) -> impl Iterator<Item = &PluginEntry> {
        self.current.iter().chain(&self.interim)
    }

    /// Returns the embedded module that has this hash.
    pub(super) fn find(&self, hash: PluginHash) -> Option<&PluginEntry> {
        self.embedded().find(|plugin| plugin.hash == hash)
    }

    /// Returns the hashes of the modules of all releases.
    pub(super) fn hashes(&self) -> impl Iterator<Item = PluginHash> {
        self.current.iter().map(|plugin| plugin.hash).chain(self.replaced.keys().copied())
    }

    /// Returns the module of each plugin that all nodes have at a protocol.
    pub(super) fn at(&self, protocol: Protocol) -> impl Iterator<Item = &PluginEntry> {
        let interim = if protocol < Protocol::V11 { &self.interim[..] } else { &[] };
        self.current.iter().map(|plugin| interim.iter().find(|it| it.name == plugin.name).unwrap_or(plugin))
    }

    /// Returns the module to use instead of `hash` at a protocol, if `hash` is a built-in module of another one.
    pub(super) fn instead_of(&self, hash: PluginHash, protocol: Protocol) -> Option<PluginRef> {
        let name = self.replaced.get(&hash).map(|it| &it.name).or_else(|| Some(&self.find(hash)?.name))?;
        let plugin = self.at(protocol).find(|plugin| plugin.name == *name && plugin.hash != hash)?;
        Some(PluginRef { name: plugin.name.clone(), hash: plugin.hash })
    }
}
