//! Runs a module's `_initialize` function, and makes the resulting memory and globals its initial state.
//!
//! Tables are not captured. Neither Go nor LLVM's linker changes one at run time.

use wasm_encoder::reencode::{Reencode as _, RoundtripReencoder};
use wasm_encoder::{
    ConstExpr, DataCountSection, DataSection, ExportKind, ExportSection, GlobalSection, MemorySection,
    Module, RawSection, SectionId,
};
use wasmparser::{DataKind, Parser, Payload};
use wasmtime::{
    Caller, Config, Engine, Extern, Linker, OptLevel, RegallocAlgorithm, Result, Store, StoreLimits,
    StoreLimitsBuilder, Trap, Val, WasmBacktrace, bail, format_err,
};

use super::wasi::WASI;
use crate::limits::Limits;

/// The function that WASI runs once, before any other export.
pub(super) const INITIALIZE: &str = "_initialize";
/// The WASI function that [`Snapshot::take`] provides itself.
pub(super) const WRITE: &str = "fd_write";

const PAGE_BYTES: usize = 64 << 10;
/// Memory is stored in blocks of this size, without those that hold only zeros. A module of the maximum size then
/// stays within the limit on data segments.
const BLOCK_BYTES: usize = 512;
/// How much of what a failed initialization printed is reported.
const PRINTED_BYTES_MAX: usize = 2 << 10;

/// The state of an initialized instance.
pub(super) struct Snapshot {
    memory: Vec<u8>,
    globals: Vec<ConstExpr>,
}

struct Initializing {
    limits: StoreLimits,
    printed: Vec<u8>,
}

impl Snapshot {
    /// Initializes the module, with the most fuel and memory that a call can have.
    pub(super) fn take(module: &[u8]) -> Result<Snapshot> {
        // The code runs once, so it is compiled as quickly as possible.
        let mut config = Config::new();
        config
            .cranelift_opt_level(OptLevel::None)
            .cranelift_regalloc_algorithm(RegallocAlgorithm::SinglePass);
        let engine = Engine::new(config.consume_fuel(true).cranelift_nan_canonicalization(true))?;
        let module = wasmtime::Module::new(&engine, with_globals_exported(module)?)?;

        let most = Limits::default();
        let limits = StoreLimitsBuilder::new().memory_size(most.memory_max_bytes as usize).build();
        let mut store = Store::new(&engine, Initializing { limits, printed: Vec::new() });
        store.limiter(|state| &mut state.limits);
        store.set_fuel(most.fuel_max)?;
        let mut linker = Linker::new(&engine);
        linker.func_wrap(WASI, WRITE, write)?;
        linker.func_wrap("merganser:plugin/log@1.0.0", "write", |_: u32, _: u32, _: u32| {})?;
        let instance = linker.instantiate(&mut store, &module)?;
        if let Err(error) = instance.get_typed_func::<(), ()>(&mut store, INITIALIZE)?.call(&mut store, ()) {
            bail!(explain(&error, &store.data().printed));
        }

        let memory = instance.get_memory(&mut store, "memory").ok_or_else(no_memory)?;
        let mut globals = Vec::new();
        while let Some(global) = instance.get_global(&mut store, &global_name(globals.len())) {
            globals.push(match global.get(&mut store) {
                Val::I32(value) => ConstExpr::i32_const(value),
                Val::I64(value) => ConstExpr::i64_const(value),
                Val::F32(bits) => ConstExpr::f32_const(f32::from_bits(bits).into()),
                Val::F64(bits) => ConstExpr::f64_const(f64::from_bits(bits).into()),
                _ => bail!("a global is not a number"),
            });
        }
        Ok(Snapshot { memory: memory.data(&store).to_vec(), globals })
    }

    /// Returns the module with this state as its initial one, and without its initialization.
    pub(super) fn store_in(&self, module: &[u8]) -> Result<Vec<u8>> {
        let data = self.data();
        let mut stored = Module::new();
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::MemorySection(section) => {
                    let mut memories = MemorySection::new();
                    for memory in section {
                        let initial = (self.memory.len() / PAGE_BYTES) as u64;
                        memories.memory(wasmparser::MemoryType { initial, ..memory? }.into());
                    }
                    stored.section(&memories);
                }
                Payload::GlobalSection(section) => {
                    let mut globals = GlobalSection::new();
                    for (global, value) in section.into_iter().zip(&self.globals) {
                        globals.global(RoundtripReencoder.global_type(global?.ty)?, value);
                    }
                    stored.section(&globals);
                }
                Payload::ExportSection(section) => {
                    let mut exports = ExportSection::new();
                    for export in section {
                        let export = export?;
                        if export.name != INITIALIZE {
                            RoundtripReencoder.parse_export(&mut exports, export)?;
                        }
                    }
                    stored.section(&exports);
                }
                Payload::StartSection { .. } => {}
                Payload::DataCountSection { .. } => {
                    stored.section(&DataCountSection { count: data.len() });
                }
                Payload::DataSection(section) => {
                    for segment in section {
                        if matches!(segment?.kind, DataKind::Passive) {
                            bail!("passive data segments are not supported; link without shared memory");
                        }
                    }
                }
                payload => {
                    // The module may have had no data, and its place is after the code.
                    if copy(&payload, module, &mut stored) == Some(SectionId::Code as u8) {
                        stored.section(&data);
                    }
                }
            }
        }
        Ok(stored.finish())
    }

    fn data(&self) -> DataSection {
        let blocks: Vec<bool> =
            self.memory.chunks(BLOCK_BYTES).map(|block| block != [0; BLOCK_BYTES]).collect();
        let (mut data, mut start) = (DataSection::new(), 0);
        for run in blocks.chunk_by(|one, next| one == next) {
            let end = start + run.len() * BLOCK_BYTES;
            if run[0] {
                data.active(0, &ConstExpr::i32_const(start as i32), self.memory[start..end].iter().copied());
            }
            start = end;
        }
        data
    }
}

/// Copies a section unchanged, and returns its id.
fn copy(payload: &Payload<'_>, from: &[u8], to: &mut Module) -> Option<u8> {
    let (id, range) = payload.as_section()?;
    to.section(&RawSection { id, data: from.get(range.start as usize..range.end as usize)? });
    Some(id)
}

fn global_name(index: usize) -> String {
    format!("merganser global {index}")
}

fn with_globals_exported(module: &[u8]) -> Result<Vec<u8>> {
    let (mut exporting, mut globals) = (Module::new(), 0);
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload?;
        if let Payload::GlobalSection(section) = &payload {
            globals = section.count();
        }
        if let Payload::ExportSection(section) = payload {
            let mut exports = ExportSection::new();
            RoundtripReencoder.parse_export_section(&mut exports, section)?;
            for index in 0..globals {
                exports.export(&global_name(index as usize), ExportKind::Global, index);
            }
            exporting.section(&exports);
        } else {
            copy(&payload, module, &mut exporting);
        }
    }
    Ok(exporting.finish())
}

fn no_memory() -> wasmtime::Error {
    format_err!("it does not export its memory")
}

/// WASI's `fd_write`. It keeps the start of what is printed, because a runtime reports a panic there.
fn write(mut caller: Caller<'_, Initializing>, _: u32, buffers: u32, count: u32, result: u32) -> Result<u32> {
    let memory = caller.get_export("memory").and_then(Extern::into_memory).ok_or_else(no_memory)?;
    let (bytes, state) = memory.data_and_store_mut(&mut caller);
    let range = |start: u32, length: usize| {
        bytes.get(start as usize..).and_then(|rest| rest.get(..length)).ok_or(Trap::MemoryOutOfBounds)
    };
    let mut written = 0u32;
    for buffer in range(buffers, 8 * count as usize)?.as_chunks::<8>().0 {
        let buffer = u64::from_le_bytes(*buffer);
        let (start, length) = (buffer as u32, (buffer >> 32) as u32);
        let room = PRINTED_BYTES_MAX - state.printed.len();
        state.printed.extend(range(start, length as usize)?.iter().take(room));
        written = written.wrapping_add(length);
    }
    memory.write(&mut caller, result as usize, &written.to_le_bytes())?;
    Ok(0)
}

/// Says why initialization failed: in the module's own words, or else by the trap and its function.
fn explain(error: &wasmtime::Error, printed: &[u8]) -> String {
    let frames = error.downcast_ref::<WasmBacktrace>().map(WasmBacktrace::frames).unwrap_or_default();
    let place = frames.iter().find_map(|frame| frame.func_name()).map(|name| format!(" in {name}"));
    let trap = format!("{}{}", error.root_cause(), place.unwrap_or_default());
    match String::from_utf8_lossy(printed).trim() {
        "" => trap,
        printed => format!("{trap}, after it printed:\n{printed}"),
    }
}
