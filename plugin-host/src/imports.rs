//! Explains where a forbidden import comes from, and how to get rid of it.

/// Returns whether a function belongs to wasm-bindgen itself. Any other import says more about the cause.
pub(crate) fn is_glue(name: &str) -> bool {
    name.starts_with("__wbindgen") || name.starts_with("__wbg___wbindgen")
}

/// Returns the cause and the remedy for an import, which is `module::function` or the name of an interface.
pub(crate) fn advice(import: &str) -> &'static str {
    let has = |parts: &[&str]| parts.iter().any(|part| import.contains(part));
    if has(&["__getrandom", "getRandomValues", "randomFillSync", "__wbg_crypto", "__wbg_msCrypto"]) {
        "The crate getrandom asks its environment for random numbers. Give it the fixed ones of a new project: see \
         \"Libraries\" in docs/reference/plugins.md"
    } else if has(&["__wbindgen", "__wbg"]) {
        "A crate calls JavaScript through wasm-bindgen, and a node has none. Find it with `cargo tree --target \
         wasm32-unknown-unknown --invert wasm-bindgen`, and turn off its feature for browsers, such as `js`, \
         `wasm-bindgen` or `wasmbind`"
    } else if import.starts_with("wasi") {
        "That is WASI, which a node does not offer, because clocks, random numbers and files differ between nodes. \
         Compile Rust for wasm32-unknown-unknown, and other languages with `merganser plugin build`, which replaces \
         WASI with fixed answers"
    } else if import.starts_with("gojs::") {
        "The module was compiled with GOOS=js, for a browser. Compile it with `merganser plugin build`"
    } else if import.starts_with("env::") {
        "The linker found no definition of that symbol, which usually belongs to a C library. Define it, or use a \
         library that does not need it"
    } else {
        "Remove the code or library that uses this interface, or compose the plugin with an implementation of it"
    }
}

#[cfg(test)]
mod tests {
    use crate::{Host, Limits};

    #[test]
    fn the_error_names_the_cause() {
        let host = Host::new(Limits::default()).unwrap();
        let glue = r#"(import "__wbindgen_externref_xform__" "__wbindgen_externref_table_grow" (func))"#;
        for (module, name, cause) in [
            ("__wbindgen_placeholder__", "__wbg_getRandomValues_1c61", "crate getrandom"),
            ("__wbindgen_placeholder__", "__wbg_now_807e", "--invert wasm-bindgen"),
            ("wasi_snapshot_preview1", "fd_write", "WASI"),
            ("gojs", "runtime.wasmExit", "GOOS=js"),
            ("env", "malloc", "no definition"),
            ("acme:db/query@1.0.0", "run", "this interface"),
        ] {
            let wasm =
                wat::parse_str(format!(r#"(module {glue} (import "{module}" "{name}" (func)))"#)).unwrap();
            let error = host.load(&wasm).unwrap_err().to_string();
            assert!(
                error.contains(&format!("imports {module}::{name},")) && error.contains(cause),
                "{error}"
            );
        }
    }
}
