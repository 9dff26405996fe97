//! The parent's side: starts the child, feeds it, waits no longer than a deadline, and reads how it ended.
//!
//! An upload that nothing waits for is first compiled at the lowest priority, which clients do not feel. A busy machine starves such a child, so
//! the child is ended after a second, and another one runs at the caller's priority. An unprivileged process cannot raise its
//! priority again.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use super::child::{MEMORY_BYTES_MAX, cpu_s_max, ships};
use super::{Priority, frame};
use crate::error::Error;

/// How long the child may take by the clock, as a multiple of its CPU: the node goes before it.
const WALL_PER_CPU: u64 = 9;
/// How long the child of the lowest priority may take by the clock.
const YIELDING: Duration = Duration::from_secs(1);
/// Native code that is accepted from a child; ten times the largest upload.
const NATIVE_BYTES_MAX: u64 = 128 << 20;

const SIGABRT: i32 = 6;
const SIGSEGV: i32 = 11;
const SIGXCPU: i32 = 24;

pub(super) fn compile(
    program: &Path,
    args: &[String],
    wasm: &[u8],
    priority: Priority,
) -> Result<Vec<u8>, Error> {
    let mut command = Command::new(program);
    command.args(args).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    if cfg!(target_os = "linux")
        && priority == Priority::Background
        && !ships(wasm)
        && let Some(native) = attempt(spawn_yielding(&mut command), wasm, YIELDING)?
    {
        return Ok(native);
    }
    let wall = Duration::from_secs(WALL_PER_CPU * cpu_s_max(wasm));
    let late = || Error::Host(format!("compiling took more than {} s by the clock", wall.as_secs()));
    attempt(command.spawn(), wasm, wall)?.ok_or_else(late)
}

/// On Linux a priority is a thread's, and a child has that of the thread that starts it.
fn spawn_yielding(command: &mut Command) -> io::Result<Child> {
    std::thread::scope(|scope| {
        let starter = std::thread::Builder::new().spawn_scoped(scope, || {
            // Where that is refused, the child runs at the caller's priority.
            let _ = rustix::process::setpriority_process(None, 19);
            command.spawn()
        });
        starter?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// None: the child had not answered after `wall`, and was ended.
fn attempt(child: io::Result<Child>, wasm: &[u8], wall: Duration) -> Result<Option<Vec<u8>>, Error> {
    let host = |error: io::Error| Error::Host(format!("failed to run the compiler: {error}"));
    let mut child = Reaped(child.map_err(host)?);
    let (mut stdin, stdout) = match (child.0.stdin.take(), child.0.stdout.take()) {
        (Some(stdin), Some(stdout)) => (stdin, stdout),
        _ => return Err(Error::Host("the compiler has no pipes".into())),
    };

    // The child reads all before it writes, so one thread feeds it and then listens; this one watches the clock.
    let (said, hears) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            // Where the child has ended already, how it ended tells more than this.
            let _ = stdin.write_all(wasm);
            drop(stdin);
            let mut bytes = Vec::new();
            let read = stdout.take(NATIVE_BYTES_MAX).read_to_end(&mut bytes);
            let _ = said.send(read.map(|_| bytes));
        });
        let heard = hears.recv_timeout(wall);
        if heard.is_err() {
            // Ends the pipe, and with it the thread.
            child.0.kill().map_err(host)?;
        }
        let status = child.0.wait().map_err(host)?;
        let Ok(bytes) = heard else { return Ok(None) };
        frame::read(bytes.map_err(host)?).unwrap_or_else(|| Err(ended(status, cpu_s_max(wasm)))).map(Some)
    })
}

/// Why there is no whole frame.
fn ended(status: ExitStatus, cpu_s_max: u64) -> Error {
    match status.signal() {
        Some(SIGXCPU) => Error::Compiler(format!("compiling takes more than {cpu_s_max} s of CPU")),
        Some(SIGABRT | SIGSEGV) => Error::Compiler(format!(
            "compiling takes more than {} MiB of memory, or nests too deep",
            MEMORY_BYTES_MAX >> 20
        )),
        _ => Error::Host(format!("the compiler ended early: {status}")),
    }
}

/// A child that does not outlive the attempt.
struct Reaped(Child);

impl Drop for Reaped {
    fn drop(&mut self) {
        // Both fail where it was waited for, which is what is wanted.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
