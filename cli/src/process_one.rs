//! Lets signals end a command that runs as process 1, as in a container. The kernel gives that process only the
//! signals for which it has a handler.

use std::io;
use tokio::signal::unix::{SignalKind, signal};

/// Shells report a process that a signal has ended as this plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

pub(crate) fn exit_on_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let _entered = runtime.enter();
        let mut signals = signal(kind)?;
        runtime.spawn(async move {
            if signals.recv().await.is_some() {
                std::process::exit(SIGNAL_EXIT_BASE + kind.as_raw_value());
            }
        });
    }
    // The command's own thread may be blocked on its input or output.
    std::thread::Builder::new().spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(())
}
