//! From the bytes of an upload to native code, in a process that may fail.
//!
//! ```text
//!   wasm ──► Compiler ──► this process                          ──► native code
//!                 └─────► child: rlimits, scan, validate, compile ──► checked frame ──┘
//!                                                  Cache: kept on disk, vouched for by this node's key
//! ```
//!
//! Compiling is the one step whose cost an uploader decides, so a node has it done by a child process of its own
//! program, which the system ends at a limit of memory or CPU. In: bytes of an upload. Out: what
//! `Engine::precompile_component` makes, or a refusal by name. Absent: running any of it.

mod cache;
mod child;
mod frame;
mod parent;

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use wasmtime::Engine;

pub use cache::Cache;
pub use child::main as child_main;

use crate::error::Error;
use crate::{admission, load, revision};

/// Who compiles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Compiler {
    /// The calling thread: for the child itself, and for programs that load only what they trust.
    #[default]
    ThisProcess,
    /// A child process that runs [`child_main`]; its memory, CPU and time are bounded.
    Child {
        /// The program.
        program: PathBuf,
        /// What makes it run [`child_main`].
        args: Vec<String>,
    },
}

/// Whether a compilation may give way to the node's other work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Nothing uses the plugin yet, so a child process first tries at the lowest priority.
    Background,
    /// A keyspace waits for the plugin, so it is compiled at the priority of the calling thread.
    Caller,
}

impl Compiler {
    /// A child that runs the very program that runs now, with this hidden command.
    pub fn this_program(command: &str) -> std::io::Result<Compiler> {
        // On Linux by the link that still means this program when an upgrade has put another in its place.
        let running = PathBuf::from("/proc/self/exe");
        let program = if cfg!(target_os = "linux") { running } else { std::env::current_exe()? };
        Ok(Compiler::Child { program, args: vec![command.into()] })
    }

    /// Native code for the engine's settings. Blocks until it is there or a limit ended the attempt.
    pub(crate) fn compile(&self, engine: &Engine, wasm: &[u8], priority: Priority) -> Result<Vec<u8>, Error> {
        match self {
            Compiler::ThisProcess => compile(engine, wasm),
            Compiler::Child { program, args } => parent::compile(program, args, wasm, priority),
        }
    }
}

/// All that happens to an upload before it is compiled: it is counted, validated, and made a component where it is a core
/// module. Time and memory follow the bytes.
pub fn admit(wasm: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    let is_core_module = load::is_core_module(wasm)?;
    admission::scan(wasm)?;
    let revision = revision::validate(wasm, is_core_module)?;
    match is_core_module {
        true => load::wrap(wasm, revision).map(Cow::Owned),
        false => Ok(Cow::Borrowed(wasm)),
    }
}

/// Admits and compiles. A panic of any of the libraries becomes an error.
fn compile(engine: &Engine, wasm: &[u8]) -> Result<Vec<u8>, Error> {
    let compiled = catch_unwind(AssertUnwindSafe(|| {
        engine.precompile_component(&admit(wasm)?).map_err(load::malformed)
    }));
    compiled.unwrap_or_else(|_| Err(Error::Compiler("it panicked".into())))
}
