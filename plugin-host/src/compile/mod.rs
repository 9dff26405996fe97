//! Compiles an upload to native code, isolated in a child process.
//!
//! ```text
//!   wasm ──► Compiler ──► this process                          ──► native code
//!                 └─────► child: rlimits, scan, validate, compile ──► checked frame ──┘
//!                                                  Cache: on disk, authenticated with this node's key
//! ```
//!
//! The uploader controls how expensive compilation is, so a node runs it in a child process of its own
//! program, which the operating system kills at a memory or CPU limit. The result is the output of
//! `Engine::precompile_component`, or a typed error. No plugin code runs here.
//!
//! The child is not confined by seccomp. A program that embeds a node compiles in its own process, without these
//! limits.

mod allowance;
mod cache;
mod child;
mod frame;
mod parent;
pub(crate) mod shared;

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use wasmtime::Engine;

pub use cache::Cache;
pub use child::main as child_main;

use crate::error::Error;
use crate::{admission, load, revision};

/// Where plugins are compiled.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Compiler {
    /// On the calling thread. For the child process itself, and for programs that load only trusted modules.
    #[default]
    ThisProcess,
    /// In a child process that runs [`child_main`], with limits on memory, CPU and time.
    Child {
        /// The program.
        program: PathBuf,
        /// The arguments that make the program run [`child_main`].
        args: Vec<String>,
    },
}

/// Whether a compilation yields to the node's other work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Nothing may ever wait for the result, because the child process runs only at the lowest priority.
    Idle,
    /// Nothing uses the plugin yet, so the child process first runs at the lowest priority.
    Background,
    /// A keyspace waits for the plugin, so it is compiled at the priority of the calling thread.
    Caller,
}

impl Compiler {
    /// Returns a compiler that runs the current executable with the hidden subcommand `command`.
    pub fn this_program(command: &str) -> std::io::Result<Compiler> {
        // On Linux, this link still refers to the running executable after an upgrade has replaced the file.
        let running = PathBuf::from("/proc/self/exe");
        let program = if cfg!(target_os = "linux") { running } else { std::env::current_exe()? };
        Ok(Compiler::Child { program, args: vec![command.into()] })
    }

    /// Compiles `wasm` for the engine's settings. Blocks until it finishes or hits a limit.
    pub(crate) fn compile(&self, engine: &Engine, wasm: &[u8], priority: Priority) -> Result<Vec<u8>, Error> {
        match self {
            Compiler::ThisProcess => compile(engine, wasm),
            Compiler::Child { program, args } => parent::compile(program, args, wasm, priority),
        }
    }
}

/// Prepares an upload for compilation: checks its limits, validates it, and wraps a core module in a
/// component. Takes time and memory linear in its size.
pub fn admit(wasm: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    let is_core_module = load::is_core_module(wasm)?;
    admission::scan(wasm)?;
    let revision = revision::validate(wasm, is_core_module)?;
    match is_core_module {
        true => load::wrap(wasm, revision).map(Cow::Owned),
        false => Ok(Cow::Borrowed(wasm)),
    }
}

/// Admits and compiles a module. A panic in a library becomes an error.
fn compile(engine: &Engine, wasm: &[u8]) -> Result<Vec<u8>, Error> {
    let compiled = catch_unwind(AssertUnwindSafe(|| {
        engine.precompile_component(&admit(wasm)?).map_err(load::malformed)
    }));
    compiled.unwrap_or_else(|_| Err(Error::Compiler("it panicked".into())))
}
