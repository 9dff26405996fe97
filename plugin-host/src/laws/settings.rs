//! What an author tells the checker about a plugin.
//!
//! The settings are JSON in a custom section at the end of the module. They therefore reach the cluster's check
//! from any client and in any language.
//!
//! A function of the plugin interface would need code in each SDK, and a field of the upload would need it in each
//! client.

use serde::{Deserialize, Serialize};
use wasm_encoder::{CustomSection, Section as _};
use wasmparser::BinaryReader;

use crate::laws::law::Law;
use crate::laws::possible::Edits;
use crate::text::printable;

/// The name of the custom section.
const SECTION: &str = "merganser-check";
/// The magic number and the version of a module or component.
const HEADER_BYTES: usize = 8;
/// The most bytes of an error, which may quote the module.
const ERROR_BYTES_MAX: usize = 256;

/// How a plugin is checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Whether every warning about a law fails the author's check, as lost data always does. A cluster ignores this.
    pub deny_warnings: bool,
    /// The laws whose warnings are accepted all the same.
    pub allow: Vec<Law>,
    /// Which edits clients make.
    pub edits: Edits,
}

impl Settings {
    /// Reads the settings of a module or component. Without any, they are the defaults.
    pub fn of(wasm: &[u8]) -> Result<Settings, String> {
        match split(wasm) {
            (_, Some(json)) => {
                serde_json::from_slice(json).map_err(|error| printable(&error.to_string(), ERROR_BYTES_MAX))
            }
            (_, None) => Ok(Settings::default()),
        }
    }

    /// Returns the module with these settings in place of any that it has.
    pub fn embed_in(&self, wasm: &[u8]) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("the keys of all maps are strings");
        let mut wasm = without_settings(wasm).to_vec();
        CustomSection { name: SECTION.into(), data: json.into() }.append_to(&mut wasm);
        wasm
    }
}

/// Returns the module as it was before [`Settings::embed_in`].
pub fn without_settings(wasm: &[u8]) -> &[u8] {
    split(wasm).0
}

/// Separates the last section from the others if it holds settings. Modules and components frame their sections
/// alike.
fn split(wasm: &[u8]) -> (&[u8], Option<&[u8]>) {
    let last_section = || {
        let mut reader = BinaryReader::new(wasm, 0);
        reader.read_bytes(HEADER_BYTES).ok()?;
        loop {
            let start = reader.current_position();
            let (id, mut section) = (reader.read_u8().ok()?, reader.read_reader().ok()?);
            if reader.eof() {
                let is_ours = id == 0 && section.read_string().ok()? == SECTION;
                return is_ours.then_some((start, section.read_bytes(section.bytes_remaining()).ok()?));
            }
        }
    };
    match last_section() {
        Some((start, json)) => (&wasm[..start], Some(json)),
        None => (wasm, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_embedded_and_replaced() {
        let json = r#"{"deny_warnings":true,"allow":["L4"],"edits":{"/at":"rises"}}"#;
        let settings: Settings = serde_json::from_str(json).unwrap();
        for text in ["(module (memory 1))", "(component (core module))"] {
            let bare = wat::parse_str(text).unwrap();
            assert_eq!(Settings::of(&bare), Ok(Settings::default()));
            let wasm = settings.embed_in(&Settings::default().embed_in(&bare));
            wasmparser::validate(&wasm).unwrap();
            assert_eq!(Settings::of(&wasm).as_ref(), Ok(&settings));
            assert_eq!(without_settings(&wasm), bare);
            for length in 0..wasm.len() {
                assert_eq!(Settings::of(&wasm[..length]), Ok(Settings::default()));
            }
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (json, expected) in [
            (r#"{"deny":true}"#, "`deny_warnings`"),
            (r#"{"allow":["L99"]}"#, "L10, L11"),
            (r#"{"edits":{"/at":"grow"}}"#, "`grows`"),
            (r#"{"edits":{"at":"rises"}}"#, "`/at`"),
            (r#"{"edits":{"/a/**":"rises"}}"#, "only at the start"),
        ] {
            let error = serde_json::from_str::<Settings>(json).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
