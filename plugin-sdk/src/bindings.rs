//! Rust bindings generated from the plugin interface, `wit/plugin.wit`. Plugin authors do not call them
//! directly: the export macros, such as [`export_resolver!`](crate::export_resolver), do.
//!
//! The bindings use one small world per interface instead of the worlds in the WIT file, because the macros
//! that `wit-bindgen` generates for an interface may exist only once in a crate. A plugin embeds the metadata
//! of the parts that it exports, and their union is the world of the resulting component.
#![allow(missing_docs, unreachable_pub)]

/// Interface `plugin`, the log, and the types that all parts share.
pub mod plugin {
    wit_bindgen::generate!({
        path: "wit",
        inline: "
            package merganser:sdk;
            world plugin-part {
                import merganser:plugin/log@1.0.0;
                export merganser:plugin/plugin@1.0.0;
            }
        ",
        world: "merganser:sdk/plugin-part",
        pub_export_macro: true,
        export_macro_name: "__export_plugin",
        default_bindings_module: "merganser_plugin_sdk::bindings::plugin",
        additional_derives: [PartialEq, Eq],
        generate_all,
    });
}

/// Interface `resolve`.
pub mod resolve {
    wit_bindgen::generate!({
        path: "wit",
        inline: "package merganser:sdk; world resolve-part { export merganser:plugin/resolve@1.0.0; }",
        world: "merganser:sdk/resolve-part",
        pub_export_macro: true,
        export_macro_name: "__export_resolve",
        default_bindings_module: "merganser_plugin_sdk::bindings::resolve",
        with: { "merganser:plugin/types@1.0.0": super::plugin::merganser::plugin::types },
        generate_all,
    });
}

/// Interface `merge`.
pub mod merge {
    wit_bindgen::generate!({
        path: "wit",
        inline: "package merganser:sdk; world merge-part { export merganser:plugin/merge@1.0.0; }",
        world: "merganser:sdk/merge-part",
        pub_export_macro: true,
        export_macro_name: "__export_merge",
        default_bindings_module: "merganser_plugin_sdk::bindings::merge",
        with: { "merganser:plugin/types@1.0.0": super::plugin::merganser::plugin::types },
        generate_all,
    });
}

/// Interface `operations`.
pub mod operations {
    wit_bindgen::generate!({
        path: "wit",
        inline: "package merganser:sdk; world operations-part { export merganser:plugin/operations@1.0.0; }",
        world: "merganser:sdk/operations-part",
        pub_export_macro: true,
        export_macro_name: "__export_operations",
        default_bindings_module: "merganser_plugin_sdk::bindings::operations",
        with: { "merganser:plugin/types@1.0.0": super::plugin::merganser::plugin::types },
        additional_derives: [PartialEq, Eq],
        generate_all,
    });
}

/// Interface `merge` of `wit-three-way/three-way.wit`, and `reporting` of `wit-report/report.wit`.
#[cfg(feature = "three-way")]
pub mod three_way {
    wit_bindgen::generate!({
        path: ["wit", "wit-three-way", "wit-report"],
        inline: "
            package merganser:sdk;
            world three-way-part {
                export merganser:three-way/merge@1.0.0;
                export merganser:report/reporting@1.0.0;
            }
        ",
        world: "merganser:sdk/three-way-part",
        pub_export_macro: true,
        export_macro_name: "__export_three_way",
        default_bindings_module: "merganser_plugin_sdk::bindings::three_way",
        with: { "merganser:plugin/types@1.0.0": super::plugin::merganser::plugin::types },
        additional_derives: [PartialEq, Eq],
        generate_all,
    });
}
