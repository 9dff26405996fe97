//! The only `bindgen!` on the host: the contract of `plugin-sdk/wit/plugin.wit` as Rust types.
//!
//! One world of our own exports every interface, so that each type exists once. Only the types are used: `exports`
//! makes the calls, because they depend on the revision of the contract that a plugin was built for.
#![allow(dead_code, missing_docs, unreachable_pub)]

wasmtime::component::bindgen!({
    path: "../plugin-sdk/wit",
    inline: "
        package merganser:host;

        world every {
            import merganser:plugin/log@1.0.0;
            export merganser:plugin/plugin@1.0.0;
            export merganser:plugin/resolve@1.0.0;
            export merganser:plugin/merge@1.0.0;
            export merganser:plugin/operations@1.0.0;
        }
    ",
    world: "merganser:host/every",
    ownership: Borrowing { duplicate_if_necessary: true },
});
