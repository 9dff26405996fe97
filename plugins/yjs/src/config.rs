//! The keyspace's `--plugin-config`.

use std::collections::BTreeMap;

use merganser_plugin_sdk::Rejection;

#[derive(Clone, Copy, Default)]
pub(crate) struct Config {
    /// Whether deleted content stays in the state, which Yjs snapshots need.
    pub(crate) keep_deleted: bool,
}

impl Config {
    pub(crate) fn parse(text: &[u8]) -> Result<Config, Rejection> {
        if text.is_empty() {
            return Ok(Config::default());
        }
        let invalid = || {
            Rejection::malformed(
                r#"invalid configuration: the only option is {"keep_deleted": true or false}"#,
            )
        };
        let mut options: BTreeMap<String, bool> = serde_json::from_slice(text).map_err(|_| invalid())?;
        let keep_deleted = options.remove("keep_deleted").unwrap_or(false);
        if !options.is_empty() {
            return Err(invalid());
        }
        Ok(Config { keep_deleted })
    }
}
