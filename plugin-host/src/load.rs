//! The steps around compilation: wrapping a core module in a component beforehand, and loading the native
//! code afterwards.
//!
//! Uploads are untrusted, while native code is fully trusted. A loaded component is known to import only the
//! log and to implement one of the four worlds. Plain core modules, as built by `cargo build --target
//! wasm32-unknown-unknown`, are wrapped here, so that authors need no tool besides the compiler. There is no
//! WASI adapter: a module that imports a clock or files is rejected with the name of the import.

use std::convert::identity;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use wasm_encoder::{Encode as _, Section as _};
use wasmparser::{KnownCustom, Payload};
use wasmtime::Engine;
use wasmtime::component::{Component, InstancePre, Linker};
use wit_component::StringEncoding;

use crate::error::Error;
use crate::exports::{ATTEMPTS, Exports, REPORTING, SIZE_CHECK, interface_name, world_of};
use crate::function_names;
use crate::imports;
use crate::log_rate::LogRate;
use crate::plugin::World;
use crate::revision::{LATTICE_WIT, REPORT_WIT, Revision, THREE_WAY_WIT};
use crate::sandbox::{self, Guest};
use crate::text::printable;

/// The interfaces that a plugin may import: the log, and the types, which have no functions.
const ALLOWED_IMPORTS: [&str; 2] = ["merganser:plugin/log@", "merganser:plugin/types@"];

/// The maximum length of an error message that quotes the upload.
pub(crate) const REASON_BYTES_MAX: usize = 1 << 10;

/// The maximum length of an import's name in an error message.
const IMPORT_BYTES_MAX: usize = 128;

fn forbidden(import: &str) -> Error {
    Error::ForbiddenImport(printable(import, IMPORT_BYTES_MAX))
}

/// Converts a library's error, which may quote the upload, into a short single-line message.
pub(crate) fn malformed(error: impl fmt::Display) -> Error {
    Error::Malformed(printable(&format!("{error:#}"), REASON_BYTES_MAX))
}

/// Fails unless a component may import `name`.
pub(crate) fn import_allowed(name: &str) -> Result<(), Error> {
    match ALLOWED_IMPORTS.iter().any(|allowed| name.starts_with(allowed)) {
        true => Ok(()),
        false => Err(forbidden(name)),
    }
}

/// A component that is ready to be instantiated, and its exported functions.
pub(crate) struct Compiled {
    pub(crate) pre: InstancePre<Guest>,
    pub(crate) exports: Exports,
    /// The upload was a core module.
    pub(crate) wrapped: bool,
    /// The rate limit on the log lines of all calls to this plugin.
    pub(crate) log_rate: Arc<LogRate>,
}

/// Creates the linker for all plugins, which provides only the log.
pub(crate) fn linker(engine: &Engine) -> Result<Linker<Guest>, Error> {
    let mut linker = Linker::new(engine);
    sandbox::add_log(&mut linker).map_err(|e| Error::Engine(format!("{e:#}")))?;
    Ok(linker)
}

/// Loads previously compiled native code and looks up its exports.
///
/// # Safety
///
/// The code must come from [`crate::compile`] for these engine settings, because it runs with the node's
/// privileges.
pub(crate) unsafe fn load(linker: &Linker<Guest>, native: &[u8], wrapped: bool) -> Result<Compiled, Error> {
    let engine = linker.engine();
    // SAFETY: the caller guarantees the origin of the bytes.
    let component = unsafe { Component::deserialize(engine, native) }.map_err(|e| {
        Error::Compiler(printable(
            &format!("its native code is incompatible with the engine: {e:#}"),
            REASON_BYTES_MAX,
        ))
    })?;

    for (name, _) in component.component_type().imports(engine) {
        import_allowed(name)?;
    }
    let wrong = |text: String| Error::WrongExports(printable(&text, REASON_BYTES_MAX));
    let pre = linker.instantiate_pre(&component).map_err(|e| wrong(format!("{e:#}")))?;

    let exports = Exports::find(&component)?;
    let log_rate = Arc::new(LogRate::new(Instant::now()));
    Ok(Compiled { pre, exports, wrapped, log_rate })
}

/// A core module and a component share the magic and differ in the version field.
pub(crate) fn is_core_module(wasm: &[u8]) -> Result<bool, Error> {
    match wasm.first_chunk::<8>() {
        Some(b"\0asm\x01\0\0\0") => Ok(true),
        Some(b"\0asm\x0d\0\x01\0") => Ok(false),
        _ => Err(Error::Malformed("not WebAssembly (text format is not accepted)".into())),
    }
}

/// Wraps a core module that exports a world's functions under their canonical names in a component.
///
/// The metadata that `wit-bindgen` embedded is not passed to the encoder, because decoding it recurses
/// without a bound, and forged metadata (mutually dependent packages) would overflow the stack. The encoder
/// gets our own encoding of `revision` instead, for the world that the module's exports imply.
pub(crate) fn wrap(module: &[u8], revision: Revision) -> Result<Vec<u8>, Error> {
    let (mut bare, exports) = strip_module(module)?;
    let world = world_of_module(&exports)?;

    // The encoder is designed as a build tool, so a valid but unusual module may make it panic.
    let wrapped = catch_unwind(AssertUnwindSafe(|| {
        embed_metadata(&mut bare, world, &exports, revision)?;
        wit_component::ComponentEncoder::default().validate(true).module(&bare)?.encode()
    }));
    match wrapped {
        Ok(Ok(component)) => Ok(component),
        Ok(Err(e)) => Err(Error::WrongExports(printable(&format!("{e:#}"), REASON_BYTES_MAX))),
        Err(_) => Err(Error::Malformed("core module cannot be wrapped in a component".into())),
    }
}

/// Returns the world that a core module's exports imply.
pub(crate) fn world_of_module(exports: &[impl AsRef<str>]) -> Result<World, Error> {
    world_of(|interface| has_interface(exports, interface))
}

/// Returns whether a core module exports the interface with this short name.
pub(crate) fn exports_interface(module: &[u8], interface: &str) -> bool {
    for payload in wasmparser::Parser::new(0).parse_all(module) {
        if let Ok(Payload::ExportSection(section)) = payload {
            let names: Vec<&str> = section.into_iter().flatten().map(|export| export.name).collect();
            return has_interface(&names, &interface_name(interface));
        }
    }
    false
}

fn has_interface(exports: &[impl AsRef<str>], interface: &str) -> bool {
    exports.iter().any(|name| name.as_ref().split_once('#').is_some_and(|(of, _)| of == interface))
}

/// Appends the section that declares a core module's world and revision.
pub(crate) fn embed_metadata(
    module: &mut Vec<u8>,
    world: World,
    exports: &[impl AsRef<str>],
    revision: Revision,
) -> Result<(), Error> {
    let mut embed = || {
        let mut wit = wit_parser::Resolve::default();
        let mut package = wit.push_str("plugin.wit", revision.wit())?;
        let mut name = world.name();
        if world == World::ThreeWay {
            package = wit.push_str("three-way.wit", THREE_WAY_WIT)?;
            if has_interface(exports, &interface_name(REPORTING)) {
                package = wit.push_str("report.wit", REPORT_WIT)?;
                name = "reporting-three-way";
            }
        }
        let mut optional = String::new();
        for interface in [ATTEMPTS, SIZE_CHECK].map(interface_name) {
            if matches!(world, World::Lattice | World::ReplicatedType) && has_interface(exports, &interface) {
                optional += &format!("export {interface};");
            }
        }
        if !optional.is_empty() {
            wit.push_str("lattice.wit", LATTICE_WIT)?;
            let extended = format!(
                "package merganser:host; world {name} {{ include merganser:plugin/{name}@1.0.0; {optional} }}"
            );
            package = wit.push_str("extended.wit", &extended)?;
        }
        let world = wit.select_world(&[package], Some(name))?;
        wit_component::embed_component_metadata(module, &wit, world, StringEncoding::UTF8, false)
    };
    embed().map_err(malformed)
}

/// Returns the module without its custom sections (except function names, which trap messages use), and the
/// names of its exports. Fails on a forbidden import.
fn strip_module(module: &[u8]) -> Result<(Vec<u8>, Vec<String>), Error> {
    let (mut bare, mut exports) = (module[..8].to_vec(), Vec::new());
    for payload in wasmparser::Parser::new(0).parse_all(module) {
        let payload = payload.map_err(malformed)?;
        match &payload {
            Payload::ImportSection(imports) => {
                let all: Vec<_> =
                    imports.clone().into_imports().collect::<Result<_, _>>().map_err(malformed)?;
                let others = all.iter().filter(|import| import_allowed(import.module).is_err());
                if let Some(import) = others.min_by_key(|import| imports::is_glue(import.name)) {
                    return Err(forbidden(&format!("{}::{}", import.module, import.name)));
                }
            }
            Payload::ExportSection(section) => {
                for export in section.clone() {
                    exports.push(export.map_err(malformed)?.name.to_owned());
                }
            }
            Payload::CustomSection(custom) => {
                if let KnownCustom::Name(names) = custom.as_known() {
                    function_names::sorted(names, identity).append_to(&mut bare);
                }
                continue;
            }
            _ => {}
        }
        if let Some((id, range)) = payload.as_section() {
            bare.push(id);
            module[range.start as usize..range.end as usize].encode(&mut bare);
        }
    }
    Ok((bare, exports))
}
