//! The built-in plugins. They are compiled from `plugins/` and committed as Wasm modules, so that building
//! this crate needs no Wasm toolchain. Like any other plugin, they are compiled to native code only by
//! a [`crate::Host`].

use std::sync::LazyLock;

use crate::exports::{ATTEMPTS, SIZE_CHECK};
use crate::load;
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
    /// The first protocol at which every node has the module. Earlier nodes cannot fetch it.
    pub protocol: u32,
    /// Whether the module exports the `attempts` interface.
    pub has_attempts: bool,
}

/// The `protocol` of a module that all nodes have.
const ANY: u32 = 0;

/// The compiled form of the shopping cart resolver that `merganser plugin new` generates, for machines
/// without a Wasm toolchain. It is not a built-in policy.
pub const TEMPLATE_CART: &[u8] = include_bytes!("../../plugins/artifacts/template-cart.wasm");

macro_rules! artifact {
    ($name:literal, $world:ident, $protocol:expr) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/", $name, ".wasm"));
        BuiltIn::new($name, World::$world, wasm, $protocol)
    }};
    ($name:literal, $release:literal, $world:ident, $protocol:expr) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/", $release, "/", $name, ".wasm"));
        BuiltIn::new(concat!($name, "-", $release), World::$world, wasm, $protocol)
    }};
}

/// Keyspaces pin their module by hash, and the catalog does not store built-in modules. So a released module
/// stays here when it is replaced, named after the last release in which it was current.
static BUILT_IN: LazyLock<Vec<BuiltIn>> = LazyLock::new(|| {
    vec![
        artifact!("automerge", ReplicatedType, 9),
        artifact!("automerge", "0.1.2", ReplicatedType, ANY),
        artifact!("automerge", "0.1.3", ReplicatedType, 8),
        artifact!("json-merge", ThreeWay, 9),
        artifact!("json-merge", "0.1.2", ThreeWay, ANY),
        artifact!("json-merge", "0.1.3", ThreeWay, 8),
        artifact!("lww", Resolver, ANY),
        artifact!("lww-map", ReplicatedType, 9),
        artifact!("lww-map", "0.1.2", ReplicatedType, ANY),
        artifact!("lww-map", "0.1.3", ReplicatedType, 8),
        artifact!("mv-register", Resolver, ANY),
        artifact!("or-set", ReplicatedType, 9),
        artifact!("or-set", "0.1.2", ReplicatedType, ANY),
        artifact!("or-set", "0.1.3", ReplicatedType, 8),
        artifact!("pn-counter", ReplicatedType, 9),
        artifact!("pn-counter", "0.1.2", ReplicatedType, ANY),
        artifact!("pn-counter", "0.1.3", ReplicatedType, 8),
        artifact!("text-merge", ThreeWay, 8),
        artifact!("text-merge", "0.1.2", ThreeWay, ANY),
        artifact!("yjs", ReplicatedType, 9),
        artifact!("yjs", "0.1.3", ReplicatedType, 8),
    ]
});

impl BuiltIn {
    fn new(name: &'static str, world: World, wasm: &'static [u8], protocol: u32) -> BuiltIn {
        let has_attempts = load::exports_interface(wasm, ATTEMPTS);
        BuiltIn { name, world, wasm, hash: PluginHash::of(wasm), protocol, has_attempts }
    }

    /// Returns [`Loaded::checks_size`](crate::Loaded::checks_size) without compiling the module.
    pub fn checks_size(&self) -> bool {
        load::exports_interface(self.wasm, SIZE_CHECK)
            || Convention::of(&self.hash) == Some(Convention::FitsQuery)
    }

    /// Returns the name without the release of a replaced module.
    pub fn plain_name(&self) -> &'static str {
        match self.name.rsplit_once('-') {
            Some((name, release)) if release.contains('.') => name,
            _ => self.name,
        }
    }

    /// Returns the newest module of this plugin that all nodes of a cluster at `protocol` have.
    pub fn newest_at(&self, protocol: u32) -> Option<&'static BuiltIn> {
        let modules = built_in().iter().filter(|it| it.plain_name() == self.plain_name());
        modules.filter(|it| it.protocol <= protocol).max_by_key(|it| it.protocol)
    }
}

/// How release 0.1.3 called a built-in module, before the interfaces of `wit-lattice` existed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Convention {
    /// The unseen writes follow those in `seen`, with their bounds swapped.
    SwappedSpans,
    /// The size check is the query `?fits`, which only a rejection as `too-large` fails.
    FitsQuery,
}

impl Convention {
    /// Returns the convention of a released module. No module is ever added here.
    pub(crate) fn of(hash: &PluginHash) -> Option<Convention> {
        match hash.to_string().as_str() {
            // lww-map and or-set
            "685eb3f2ebb6efce52cb95a957e2d33f81105992b534be4de11562bcd642f705"
            | "afcc633fde02d45f7a2189643224eca08667178a245cc31fd60dbbe8da1066f1" => {
                Some(Convention::SwappedSpans)
            }
            // automerge and yjs
            "e0c48dc305a56425cafdb4317c4f1b1790ddab1bde1cd0520cd4da456ed209be"
            | "d5ac4d540205ebc326fdaab048d5cbd709113830f7693e44be4c7b81cf2d6a62" => {
                Some(Convention::FitsQuery)
            }
            _ => None,
        }
    }
}

macro_rules! artifact_of_0_1_0 {
    ($name:literal, $world:ident) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/7e2c27e/", $name, ".wasm")).as_slice();
        BuiltIn::new($name, World::$world, wasm, ANY)
    }};
}

/// Returns the plugins that release 0.1.0 shipped. Keyspaces created by that release keep using them,
/// because only they can read the stored states. Their directory is named after the commit of that release,
/// as are their stored names.
pub fn built_in_of_0_1_0() -> [BuiltIn; 6] {
    [
        artifact_of_0_1_0!("automerge", ReplicatedType),
        artifact_of_0_1_0!("lww", Resolver),
        artifact_of_0_1_0!("lww-map", ReplicatedType),
        artifact_of_0_1_0!("mv-register", Resolver),
        artifact_of_0_1_0!("or-set", ReplicatedType),
        artifact_of_0_1_0!("pn-counter", ReplicatedType),
    ]
}

/// Returns all built-in plugins, including replaced ones such as `json-merge-0.1.2`, sorted by name.
pub fn built_in() -> &'static [BuiltIn] {
    &BUILT_IN
}
