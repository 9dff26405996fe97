//! The built-in plugins. They are compiled from `plugins/` and committed as Wasm modules, so that building
//! this crate needs no Wasm toolchain. Like any other plugin, they are compiled to native code only by
//! [`crate::Host::load`].

use std::sync::LazyLock;

use crate::plugin::{PluginHash, World};

/// A plugin that ships with the host.
#[derive(Debug, Clone, Copy)]
pub struct BuiltIn {
    /// The name by which keyspaces refer to it.
    pub name: &'static str,
    /// The world that the plugin implements.
    pub world: World,
    /// The module to pass to [`crate::Host::load`].
    pub wasm: &'static [u8],
    /// The BLAKE3 hash of the module.
    pub hash: PluginHash,
}

/// The compiled form of the shopping cart resolver that `merganser plugin new` generates, for machines
/// without a Wasm toolchain. It is not a built-in policy.
pub const TEMPLATE_CART: &[u8] = include_bytes!("../../plugins/artifacts/template-cart.wasm");

macro_rules! artifact {
    ($name:literal, $world:ident) => {
        ($name, World::$world, include_bytes!(concat!("../../plugins/artifacts/", $name, ".wasm")).as_slice())
    };
    ($name:literal, $world:ident, $release:literal) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/", $release, "/", $name, ".wasm"));
        (concat!($name, "-", $release), World::$world, wasm.as_slice())
    }};
}

/// Keyspaces pin their module by hash, and the catalog does not store built-in modules. So a released module
/// stays here when it is replaced, named after the last release in which it was current.
static BUILT_IN: LazyLock<Vec<BuiltIn>> = LazyLock::new(|| {
    let artifacts = [
        artifact!("automerge", ReplicatedType),
        artifact!("automerge", ReplicatedType, "0.1.2"),
        artifact!("json-merge", ThreeWay),
        artifact!("json-merge", ThreeWay, "0.1.2"),
        artifact!("lww", Resolver),
        artifact!("lww-map", ReplicatedType),
        artifact!("lww-map", ReplicatedType, "0.1.2"),
        artifact!("mv-register", Resolver),
        artifact!("or-set", ReplicatedType),
        artifact!("or-set", ReplicatedType, "0.1.2"),
        artifact!("pn-counter", ReplicatedType),
        artifact!("pn-counter", ReplicatedType, "0.1.2"),
        artifact!("text-merge", ThreeWay),
        artifact!("text-merge", ThreeWay, "0.1.2"),
        artifact!("yjs", ReplicatedType),
    ];
    let built_in = |(name, world, wasm)| BuiltIn { name, world, wasm, hash: PluginHash::of(wasm) };
    artifacts.into_iter().map(built_in).collect()
});

impl BuiltIn {
    /// Returns whether the plugin limits a state by its unpacked size, which the length of a put does not show.
    pub fn is_limited_by_content(&self) -> bool {
        matches!(self.name, "automerge" | "yjs")
    }
}

macro_rules! artifact_of_7e2c27e {
    ($name:literal, $world:ident) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/7e2c27e/", $name, ".wasm")).as_slice();
        BuiltIn { name: $name, world: World::$world, wasm, hash: PluginHash::of(wasm) }
    }};
}

/// Returns the plugins that release 0.1.0 shipped. Keyspaces created by that release keep using them,
/// because only they can read the stored states.
pub fn built_in_of_7e2c27e() -> [BuiltIn; 6] {
    [
        artifact_of_7e2c27e!("automerge", ReplicatedType),
        artifact_of_7e2c27e!("lww", Resolver),
        artifact_of_7e2c27e!("lww-map", ReplicatedType),
        artifact_of_7e2c27e!("mv-register", Resolver),
        artifact_of_7e2c27e!("or-set", ReplicatedType),
        artifact_of_7e2c27e!("pn-counter", ReplicatedType),
    ]
}

/// Returns all built-in plugins, including replaced ones such as `json-merge-0.1.2`, sorted by name.
pub fn built_in() -> &'static [BuiltIn] {
    &BUILT_IN
}

/// Returns the module that a cluster below protocol 8 must use in place of this one, because its nodes may
/// run a release that lacks it. Returns `None` if the module replaces no other.
pub fn built_in_before_protocol_8(hash: PluginHash) -> Option<PluginHash> {
    let current = built_in().iter().find(|plugin| plugin.hash == hash)?;
    let replaced =
        built_in().iter().find(|plugin| plugin.name.strip_suffix("-0.1.2") == Some(current.name))?;
    Some(replaced.hash)
}

/// Returns whether this is a built-in plugin that no release below protocol 8 has in any version.
pub fn is_new_in_protocol_8(hash: PluginHash) -> bool {
    built_in().iter().any(|plugin| plugin.hash == hash && plugin.name == "yjs")
}
