//! The compiler child process as a standalone program, for this crate's tests. A node runs it as a hidden
//! `merganser` subcommand.

use std::process::ExitCode;

fn main() -> ExitCode {
    merganser_plugin_host::child_main().into()
}
