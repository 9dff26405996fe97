//! Names the guest's functions that were running when a call failed.

use std::io::Write as _;

use wasmtime::WasmBacktrace;

use crate::text::printable;

/// The maximum number of functions that are named.
const NAMES_MAX: usize = 16;
/// The maximum length of a name.
const NAME_BYTES_MAX: usize = 200;
/// Longer symbols are not demangled, because the guest chooses them and pays no fuel for this.
const SYMBOL_BYTES_MAX: usize = 2 << 10;

/// Returns the names from the module's name section, innermost first. Rust's names are demangled, and its
/// panic handling is left out.
pub(crate) fn names(error: &wasmtime::Error) -> Vec<String> {
    let frames = error.downcast_ref::<WasmBacktrace>().map(WasmBacktrace::frames).unwrap_or_default();
    let symbols = frames.iter().filter_map(|frame| frame.func_name());
    let mut names: Vec<String> = symbols.take(2 * NAMES_MAX).map(readable).collect();
    if let Some(last) = names.iter().rposition(|name| name.starts_with("core::panicking::")) {
        names.drain(..=last);
    }
    names.truncate(NAMES_MAX);
    names
}

fn readable(symbol: &str) -> String {
    if symbol.len() > SYMBOL_BYTES_MAX {
        return printable(symbol, NAME_BYTES_MAX);
    }
    let mut name = std::io::Cursor::new([0; NAME_BYTES_MAX]);
    // The error of a full buffer ends the demangling.
    let _ = write!(name, "{:#}", rustc_demangle::demangle(symbol));
    printable(&String::from_utf8_lossy(&name.get_ref()[..name.position() as usize]), NAME_BYTES_MAX)
}
