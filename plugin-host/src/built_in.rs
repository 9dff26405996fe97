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
    /// Whether the module exports the `attempts` interface.
    pub has_attempts: bool,
}

/// The compiled form of the shopping cart resolver that `merganser plugin new` generates, for machines
/// without a Wasm toolchain. It is not a built-in policy.
pub const TEMPLATE_CART: &[u8] = include_bytes!("../../plugins/artifacts/template-cart.wasm");

macro_rules! artifact {
    ($name:literal, $world:ident $(, $release:literal)?) => {{
        let wasm = include_bytes!(concat!("../../plugins/artifacts/", $($release, "/",)? $name, ".wasm"));
        BuiltIn::new($name, World::$world, wasm)
    }};
}

static BUILT_IN: LazyLock<Vec<BuiltIn>> = LazyLock::new(|| {
    vec![
        artifact!("automerge", ReplicatedType),
        artifact!("json-merge", ThreeWay),
        artifact!("lww", Resolver),
        artifact!("lww-map", ReplicatedType),
        artifact!("mv-register", Resolver),
        artifact!("or-set", ReplicatedType),
        artifact!("pn-counter", ReplicatedType),
        artifact!("text-merge", ThreeWay),
        artifact!("yjs", ReplicatedType),
    ]
});

static INTERIM: LazyLock<[BuiltIn; 2]> = LazyLock::new(|| {
    [artifact!("json-merge", ThreeWay, "0.1.4"), artifact!("text-merge", ThreeWay, "0.1.4")]
});

/// The hashes of released modules that the current module of the same name has replaced, except the interim ones.
/// Catalogs and backups name them, so none is ever removed, and the current module must read all that they stored.
const REPLACED: [(&str, &str); 12] = [
    ("automerge", "070a9a92285d4a5952217617a122a7fb8f83be2ac4da4715739538dda099bc68"),
    ("automerge", "e0c48dc305a56425cafdb4317c4f1b1790ddab1bde1cd0520cd4da456ed209be"),
    ("json-merge", "ac029d4f55c960673eede22aa8b64cd7e36b0390779240f70802576821fee12c"),
    ("json-merge", "83250bb2f9cbdee41f2844b1d2ef3d939cddfe193fbcb69b597f8bc91d615c86"),
    ("lww-map", "d8cfc7b281b48685ee5f7bbade6dc3b21dc064dc9dd9c603e6f48dec188b466d"),
    ("lww-map", "685eb3f2ebb6efce52cb95a957e2d33f81105992b534be4de11562bcd642f705"),
    ("or-set", "b129c395fe54b13db0f11cff3631698e34708f609135cba1bef0d9b71df72e3d"),
    ("or-set", "afcc633fde02d45f7a2189643224eca08667178a245cc31fd60dbbe8da1066f1"),
    ("pn-counter", "966c6b25d8710a6d8dd28b5b73ebd39332ddbd9ec4050f010a6900a62bae085c"),
    ("pn-counter", "53915c0b38b5ce517f10696e37c414a7b18cb9b521d615bc1fa289438f8734eb"),
    ("text-merge", "b24bb499f8a1d092d36fdb448776d840893d5a9f123edc5102def12b587a0c1e"),
    ("yjs", "d5ac4d540205ebc326fdaab048d5cbd709113830f7693e44be4c7b81cf2d6a62"),
];

impl BuiltIn {
    fn new(name: &'static str, world: World, wasm: &'static [u8]) -> BuiltIn {
        let has_attempts = load::exports_interface(wasm, ATTEMPTS);
        BuiltIn { name, world, wasm, hash: PluginHash::of(wasm), has_attempts }
    }

    /// Returns [`Loaded::checks_size`](crate::Loaded::checks_size) without compiling the module.
    pub fn checks_size(&self) -> bool {
        load::exports_interface(self.wasm, SIZE_CHECK)
    }

    /// Returns the hashes of the released modules that this one has replaced.
    pub fn replaces(&self) -> impl Iterator<Item = PluginHash> {
        let hashes = REPLACED.iter().filter(|(name, _)| *name == self.name);
        let hashes =
            hashes.map(|(_, hash)| PluginHash(*blake3::Hash::from_hex(hash).expect("a hash").as_bytes()));
        hashes.chain(interim().iter().filter(|plugin| plugin.name == self.name).map(|plugin| plugin.hash))
    }
}

/// Returns the plugins that release 0.1.0 shipped. Its keyspaces keep them as uploaded plugins, because the
/// current ones do not merge all their states alike. Their directory is named after the commit of that release,
/// as are their stored names.
pub fn built_in_of_0_1_0() -> [BuiltIn; 6] {
    [
        artifact!("automerge", ReplicatedType, "7e2c27e"),
        artifact!("lww", Resolver, "7e2c27e"),
        artifact!("lww-map", ReplicatedType, "7e2c27e"),
        artifact!("mv-register", Resolver, "7e2c27e"),
        artifact!("or-set", ReplicatedType, "7e2c27e"),
        artifact!("pn-counter", ReplicatedType, "7e2c27e"),
    ]
}

/// Returns all built-in plugins, sorted by name.
pub fn built_in() -> &'static [BuiltIn] {
    &BUILT_IN
}

/// Returns the previous release's modules of the built-in plugins that have changed since. Its nodes have no others,
/// so keyspaces use these until the upgrade is finalized.
pub fn interim() -> &'static [BuiltIn] {
    &*INTERIM
}

/// Returns the current and the interim modules.
pub fn embedded() -> impl Iterator<Item = &'static BuiltIn> {
    built_in().iter().chain(interim())
}

/// Returns the current or interim module that has this hash.
pub fn find_embedded(hash: PluginHash) -> Option<&'static BuiltIn> {
    embedded().find(|plugin| plugin.hash == hash)
}
