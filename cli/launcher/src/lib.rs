//! Launches the local clusters of `merganser dev`, the benchmarks and the tests.
//!
//! It depends on no other Merganser crate, so it can run the program of any release.

mod link;
mod port;
mod process;
mod pump;

pub use link::Link;
pub use port::Port;
pub use process::{Process, ProcessState, serve_command};
pub use pump::{Route, Traffic};
