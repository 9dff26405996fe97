//! The interface `size-check`.

pub use merganser_plugin_sdk::guest::report_panics;
pub use merganser_plugin_sdk::{KeyInfo, Rejection};

/// Limits a lattice by a size that the length of a put does not show, such as that of a compressed document.
///
/// With [`export_size_check!`](crate::export_size_check), a node merges each put with the key's value before it stores
/// anything, and refuses the put if `merge` or `fits` rejects. `merge` should accept larger states than `fits`,
/// because replicas that have diverged must still be merged.
pub trait SizeCheck {
    /// Checks the state that a put would leave.
    fn fits(key: &KeyInfo, state: &[u8]) -> Result<(), Rejection>;
}

#[allow(missing_docs, unreachable_pub)]
pub mod bindings {
    wit_bindgen::generate!({
        path: ["../wit", "../wit-lattice"],
        inline: "package merganser:sdk; world size-check-part { export merganser:lattice/size-check@1.0.0; }",
        world: "merganser:sdk/size-check-part",
        pub_export_macro: true,
        export_macro_name: "__export_size_check",
        default_bindings_module: "merganser_lattice::size_check::bindings",
        with: { "merganser:plugin/types@1.0.0": merganser_plugin_sdk::bindings::plugin::merganser::plugin::types },
        generate_all,
    });
}

/// Exports a [`SizeCheck`](crate::SizeCheck). Use it beside `export_lattice!` or `export_replicated_type!`.
#[macro_export]
macro_rules! export_size_check {
    ($ty:ty) => {
        const _: () = {
            use $crate::size_check::{KeyInfo, Rejection, bindings, report_panics};

            struct Exported;

            impl bindings::exports::merganser::lattice::size_check::Guest for Exported {
                fn fits(key: KeyInfo, state: Vec<u8>) -> Result<(), Rejection> {
                    report_panics();
                    <$ty as $crate::SizeCheck>::fits(&key, &state)
                }
            }

            #[cfg(target_arch = "wasm32")]
    bindings::__export_size_check!(Exported with_types_in $crate::size_check::bindings);
        };
    };
}
