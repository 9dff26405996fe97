//! Logging, the only host function that a plugin can call. The host limits the number and length of lines,
//! and they are never part of a call's result. In native builds they go to standard error.

#[cfg(target_arch = "wasm32")]
use crate::bindings::plugin::merganser::plugin::log::{Level, write};

macro_rules! level {
    ($(#[$doc:meta])* $name:ident, $level:ident) => {
        $(#[$doc])*
        pub fn $name(message: &str) {
            #[cfg(target_arch = "wasm32")]
            write(Level::$level, message);
            #[cfg(not(target_arch = "wasm32"))]
            eprintln!(concat!(stringify!($name), ": {}"), message);
        }
    };
}

level!(
    /// Logs a detail for the plugin's author.
    debug,
    Debug
);
level!(
    /// Logs a message for the operator. Use it sparingly.
    info,
    Info
);
level!(
    /// Logs an unexpected condition that does not affect the result.
    warn,
    Warn
);
level!(
    /// Logs an error. If the call then traps, the last error is reported with the trap.
    error,
    Error
);
