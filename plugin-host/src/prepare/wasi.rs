//! Replaces a module's WASI imports with local functions that give the same answers on every node.

use std::convert::Infallible;

use wasm_encoder::reencode::{self, Reencode, utils};
use wasm_encoder::{
    BlockType, CodeSection, Function, FunctionSection, ImportSection, MemArg, MemArgTarget, Module,
    NameSection, ValType,
};
use wasmparser::{
    CodeSectionReader, FunctionSectionReader, Import, ImportSectionReader, NameSectionReader, Parser,
    Payload, TypeRef,
};

use crate::function_names;

pub(super) const WASI: &str = "wasi_snapshot_preview1";

/// What every clock shows: 2000-01-01. Go's runtime aborts if a clock shows zero.
const NANOSECONDS: i64 = 946_684_800_000_000_000;
/// The error number of a bad file descriptor.
const EBADF: i32 = 8;
/// An access of any alignment to the module's memory.
const MEMORY: MemArg = MemArg { offset: 0, align: 0, target: MemArgTarget::Memory(0), ordering: None };

type Outcome<T> = Result<T, reencode::Error<Infallible>>;

/// Returns the module without WASI imports, apart from the functions named in `except`.
pub(super) fn stub(module: &[u8], except: &[&str]) -> Outcome<Vec<u8>> {
    let mut functions = Vec::new();
    for payload in Parser::new(0).parse_all(module) {
        if let Payload::ImportSection(section) = payload? {
            for import in section.into_imports() {
                functions.extend(Some(import?).filter(|import| matches!(import.ty, TypeRef::Func(_))));
            }
        }
    }
    let is_stubbed = |import: &Import<'_>| import.module == WASI && !except.contains(&import.name);
    let (stubbed, kept): (Vec<_>, Vec<_>) = (0..).zip(functions).partition(|(_, import)| is_stubbed(import));
    if stubbed.is_empty() {
        return Ok(module.to_vec());
    }
    let mut stubber = Stubber {
        former_indices: kept.iter().chain(&stubbed).map(|(index, _)| *index).collect(),
        stubbed: stubbed.into_iter().map(|(_, import)| import).collect(),
    };
    let mut rewritten = Module::new();
    stubber.parse_core_module(&mut rewritten, Parser::new(0), module)?;
    Ok(rewritten.finish())
}

/// The stubs become the first local functions, so that only imported functions change their indices.
struct Stubber<'a> {
    /// For each remaining import and then each stub, its index in the original module.
    former_indices: Vec<u32>,
    stubbed: Vec<Import<'a>>,
}

impl Stubber<'_> {
    fn new_index(&self, function: u32) -> u32 {
        let moved = self.former_indices.iter().position(|former| *former == function);
        moved.map_or(function, |index| index as u32)
    }
}

impl Reencode for Stubber<'_> {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Outcome<u32> {
        Ok(self.new_index(function))
    }

    fn custom_name_section(&mut self, section: NameSectionReader<'_>) -> Outcome<NameSection> {
        Ok(function_names::sorted(section, |function| self.new_index(function)))
    }

    fn parse_import_section(
        &mut self,
        imports: &mut ImportSection,
        section: ImportSectionReader<'_>,
    ) -> Outcome<()> {
        for import in section.into_imports() {
            let import = import?;
            if !self.stubbed.contains(&import) {
                imports.import(import.module, import.name, self.entity_type(import.ty)?);
            }
        }
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        functions: &mut FunctionSection,
        section: FunctionSectionReader<'_>,
    ) -> Outcome<()> {
        for import in &self.stubbed {
            if let TypeRef::Func(signature) = import.ty {
                functions.function(signature);
            }
        }
        utils::parse_function_section(self, functions, section)
    }

    fn parse_code_section(&mut self, code: &mut CodeSection, section: CodeSectionReader<'_>) -> Outcome<()> {
        for import in &self.stubbed {
            code.function(&body(import.name));
        }
        utils::parse_code_section(self, code, section)
    }
}

/// Returns the stub of a WASI function.
fn body(name: &str) -> Function {
    let mut function = Function::new([(1, ValType::I32)]);
    let mut code = function.instructions();
    match name {
        "proc_exit" | "poll_oneoff" => code.unreachable(),
        "args_get" | "environ_get" | "sched_yield" => code.i32_const(0),
        "args_sizes_get" | "environ_sizes_get" => {
            code.local_get(0).i32_const(0).i32_store(MEMORY);
            code.local_get(1).i32_const(0).i32_store(MEMORY).i32_const(0)
        }
        "clock_time_get" => code.local_get(2).i64_const(NANOSECONDS).i64_store(MEMORY).i32_const(0),
        "random_get" => code.local_get(0).i32_const(0).local_get(1).memory_fill(0).i32_const(0),
        // Reports every byte as written, because runtimes retry a short write and abort on a failed one.
        "fd_write" => {
            let (buffer, buffers_left, result, written) = (1, 2, 3, 4);
            code.loop_(BlockType::Empty).local_get(buffers_left).if_(BlockType::Empty);
            code.local_get(buffer).i32_load(MemArg { offset: 4, ..MEMORY });
            code.local_get(written).i32_add().local_set(written);
            code.local_get(buffer).i32_const(8).i32_add().local_set(buffer);
            code.local_get(buffers_left).i32_const(1).i32_sub().local_set(buffers_left);
            code.br(1).end().end();
            code.local_get(result).local_get(written).i32_store(MEMORY).i32_const(0)
        }
        _ => code.i32_const(EBADF),
    }
    .end();
    function
}
