//! Fuzzes everything that happens to an untrusted upload before compilation, and panics if an invariant is
//! violated. Compilation itself runs in a child process and is not covered.

use merganser_plugin_host::{Error, admit};

/// Checks that the bytes are rejected with a specific error, or are admitted as a component that passes
/// admission again.
pub fn any_bytes(wasm: &[u8]) {
    match admit(wasm) {
        Ok(component) => {
            assert_eq!(
                component.get(..8),
                Some(&b"\0asm\x0d\0\x01\0"[..]),
                "admission must return a component"
            );
            if let Err(error) = admit(&component) {
                panic!("the component built from an admitted module was rejected: {error}");
            }
        }
        Err(
            error @ (Error::Malformed(_)
            | Error::OverLimit { .. }
            | Error::ForbiddenImport(_)
            | Error::WrongExports(_)),
        ) => said_well(&error.to_string()),
        Err(error) => panic!("unexpected kind of admission error: {error}"),
    }
}

/// Checks that an error message is short and has no control characters. It may quote the upload, and is
/// printed on terminals.
fn said_well(reason: &str) {
    assert!(reason.len() <= 2 << 10, "a reason of {} bytes", reason.len());
    assert!(!reason.chars().any(char::is_control), "{reason:?}");
}
