//! The compiler child process. It limits its own resources, reads a module from standard input, and writes a
//! frame to standard output.

use std::io::{self, Read as _, Write as _};

use rustix::process::{Resource, Rlimit, setrlimit};

use super::{compile, frame};
use crate::engine;
use crate::error::Error;
use crate::{built_in, built_in_of_7e2c27e};

/// The limit on private memory for compiling. It is enough for a debug build to compile Automerge, the
/// largest plugin.
pub(super) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// The CPU limit for compiling an untrusted module, in seconds. The largest known plugins take 2 s on a fast
/// machine.
const CPU_S_MAX: u64 = 10;
/// The CPU limit for built-in modules. They are trusted, and a slow or shared machine takes many times
/// longer.
const SHIPPED_CPU_S_MAX: u64 = 120;
/// The compiler's recursion depth follows the nesting of blocks and types, which admission limits.
const STACK_BYTES: usize = 16 << 20;

/// Runs the child process and returns its exit code.
pub fn main() -> u8 {
    let worker = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(|| {
        let mut wasm = Vec::new();
        let read = io::stdin().lock().take(MEMORY_BYTES_MAX / 4).read_to_end(&mut wasm);
        let outcome =
            read.map_err(|error| Error::Engine(format!("standard input: {error}"))).and_then(|_| {
                set_rlimits(cpu_s_max(&wasm))?;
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

/// Returns the CPU limit for compiling this module, in seconds.
pub(super) fn cpu_s_max(wasm: &[u8]) -> u64 {
    if is_built_in(wasm) { SHIPPED_CPU_S_MAX } else { CPU_S_MAX }
}

/// Returns whether this module is built into this release or release 7e2c27e.
pub(super) fn is_built_in(wasm: &[u8]) -> bool {
    built_in().iter().chain(&built_in_of_7e2c27e()).any(|plugin| plugin.wasm == wasm)
}

/// Applies resource limits to this process, which hold whatever the module makes the compiler do.
fn set_rlimits(cpu_s_max: u64) -> Result<(), Error> {
    let limit = |resource, current, maximum| {
        setrlimit(resource, Rlimit { current: Some(current), maximum: Some(maximum) })
            .map_err(|error| Error::Engine(format!("failed to limit the compiler's {resource:?}: {error}")))
    };
    // macOS counts the whole address space against this limit, and rejects a limit that the process already
    // exceeds.
    if cfg!(target_os = "linux") {
        limit(Resource::Data, MEMORY_BYTES_MAX, MEMORY_BYTES_MAX)?;
    }
    limit(Resource::Cpu, cpu_s_max, cpu_s_max + 1)?;
    limit(Resource::Core, 0, 0)
}
