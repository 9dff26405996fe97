//! The allowlist of WebAssembly proposals that plugins may use, from which both the validator and the engine
//! are configured. Everything else is disabled, even if a later release of either library enables it by
//! default.

macro_rules! allowed {
    ($($feature:ident)*) => {
        /// Returns the features that the validator accepts.
        pub(crate) fn for_validation() -> wasmparser::WasmFeatures {
            wasmparser::WasmFeatures::empty() $(| wasmparser::WasmFeatures::$feature)*
        }

        /// Returns the features that the engine compiles.
        pub(crate) fn for_engine() -> wasmtime::WasmFeatures {
            wasmtime::WasmFeatures::empty() $(| wasmtime::WasmFeatures::$feature)*
        }
    };
}

allowed! {
    MUTABLE_GLOBAL
    SATURATING_FLOAT_TO_INT
    SIGN_EXTENSION
    MULTI_VALUE
    FLOATS
    BULK_MEMORY
    REFERENCE_TYPES
    EXTENDED_CONST
    SIMD
    // The adapters that the engine generates between two components of a plugin use both components'
    // memories.
    MULTI_MEMORY
    COMPONENT_MODEL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_between_machines_or_needs_threads_is_not_on_the_list() {
        let allowed = for_validation();
        for off in [
            wasmparser::WasmFeatures::RELAXED_SIMD,
            wasmparser::WasmFeatures::THREADS,
            wasmparser::WasmFeatures::MEMORY64,
            wasmparser::WasmFeatures::GC,
            wasmparser::WasmFeatures::EXCEPTIONS,
            wasmparser::WasmFeatures::TAIL_CALL,
            wasmparser::WasmFeatures::STACK_SWITCHING,
        ] {
            assert!(!allowed.intersects(off), "{off:?}");
        }
    }
}
