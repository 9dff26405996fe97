//! The child's side: bounds itself, reads a module from standard input, writes a frame to standard output.

use std::io::{self, Read as _, Write as _};

use rustix::process::{Resource, Rlimit, setrlimit};

use super::{compile, frame};
use crate::engine;
use crate::error::Error;
use crate::{built_in, built_in_of_7e2c27e};

/// Private memory that compiling may take. What a debug build takes for Automerge, the largest, fits.
pub(super) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// CPU that compiling a module of a stranger may take, in seconds. The largest plugins known take 2 s on a good machine.
const CPU_S_MAX: u64 = 10;
/// The same of what ships: nobody means it ill, and a machine that is slow or shared takes many times as long.
const SHIPPED_CPU_S_MAX: u64 = 120;
/// The compiler recurses as deep as blocks and types nest, which admission bounds.
const STACK_BYTES: usize = 16 << 20;

/// What the child does, whole. The caller exits with the code.
pub fn main() -> u8 {
    let worker = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(|| {
        let mut wasm = Vec::new();
        let read = io::stdin().lock().take(MEMORY_BYTES_MAX / 4).read_to_end(&mut wasm);
        let outcome =
            read.map_err(|error| Error::Engine(format!("standard input: {error}"))).and_then(|_| {
                bound(cpu_s_max(&wasm))?;
                compile(&engine::for_compiling()?, &wasm)
            });
        let mut out = io::stdout().lock();
        out.write_all(&frame::write(&outcome)).and_then(|()| out.flush())
    });
    match worker.map(std::thread::JoinHandle::join) {
        Ok(Ok(Ok(()))) => 0,
        _ => 1,
    }
}

/// CPU that compiling this module may take, in seconds.
pub(super) fn cpu_s_max(wasm: &[u8]) -> u64 {
    if ships(wasm) { SHIPPED_CPU_S_MAX } else { CPU_S_MAX }
}

/// Whether this module is one of those that are built in, in this release or in 7e2c27e.
pub(super) fn ships(wasm: &[u8]) -> bool {
    built_in().iter().chain(&built_in_of_7e2c27e()).any(|plugin| plugin.wasm == wasm)
}

/// The limits hold from here on, whatever the module makes the compiler do.
fn bound(cpu_s_max: u64) -> Result<(), Error> {
    let limit = |resource, current, maximum| {
        setrlimit(resource, Rlimit { current: Some(current), maximum: Some(maximum) })
            .map_err(|error| Error::Engine(format!("failed to limit the compiler's {resource:?}: {error}")))
    };
    // macOS counts all address space against this limit, and refuses one that a process is already beyond.
    if cfg!(target_os = "linux") {
        limit(Resource::Data, MEMORY_BYTES_MAX, MEMORY_BYTES_MAX)?;
    }
    limit(Resource::Cpu, cpu_s_max, cpu_s_max + 1)?;
    limit(Resource::Core, 0, 0)
}
