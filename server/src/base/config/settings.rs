//! The effective settings of a node and their sources, for display to operators, and the few settings that
//! can change at run time.
//!
//! Secrets are shown only as their length. The keys are described in `keys`.

use super::keys::{KEYS, nearest};
use super::{Config, ConfigError};
use serde::{Serialize as _, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// The source of a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The default value.
    Default,
    /// The configuration file.
    File(PathBuf),
    /// The environment variable of this name.
    Environment(String),
    /// `--set`.
    Flag,
    /// A limit imposed by the operating system.
    System,
    /// `config set` on a running node. The value lasts until the node stops.
    Command,
    /// The program that embeds the node.
    Program,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(path) => write!(f, "{}", path.display()),
            Origin::Environment(name) => f.write_str(name),
            Origin::Flag => f.write_str("--set"),
            Origin::System => f.write_str("limited by the system"),
            Origin::Command => f.write_str("config set, until it stops"),
            Origin::Program => f.write_str("the program that started it"),
        }
    }
}

/// The source of each key. Empty if the configuration was built in code.
#[derive(Clone, Debug, Default)]
pub struct Origins(pub(super) BTreeMap<String, Origin>);

impl Origins {
    pub(crate) fn of(&self, key: &str) -> Option<&Origin> {
        self.0.get(key)
    }

    pub(crate) fn note(&mut self, key: &str, origin: Origin) {
        self.0.insert(key.to_owned(), origin);
    }
}

/// A key and its effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `section.name`.
    pub key: &'static str,
    /// The value as it would be written in a file. A secret is shown as its length.
    pub value: String,
    /// Where the value came from.
    pub origin: Origin,
}

/// The keys that can be changed while a node is running.
pub const LIVE: [&str; 3] = ["repair.mb_per_s", "repair.scrub_mb_per_s", "repair.transfer_mb_per_s"];

impl Config {
    /// Returns the effective value of every key, in the order of [`KEYS`].
    pub fn settings(&self) -> Vec<Setting> {
        let tree = |config: &Config| serde_json::to_value(config).unwrap_or_default();
        let (mine, defaults) = (tree(self), tree(&Config::default()));
        let setting = |key: &super::Key| {
            let pointer = format!("/{}", key.name.replace('.', "/"));
            let of = |tree: &Value| tree.pointer(&pointer).cloned().unwrap_or_default();
            let (value, default) = (of(&mine), of(&defaults));
            let said = self.origins.of(key.name).cloned();
            let origin = said.unwrap_or(if value == default { Origin::Default } else { Origin::Program });
            Setting { key: key.name, value: text(&value, key.default), origin }
        };
        KEYS.iter().map(setting).collect()
    }

    /// Changes one of the [`LIVE`] keys. On error, nothing is changed.
    pub(crate) fn change(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        if !KEYS.iter().any(|known| known.name == key) {
            let nearest = nearest(key, LIVE.into_iter()).map(str::to_owned);
            return Err(ConfigError::UnknownKey { key: key.to_owned(), nearest });
        }
        let invalid =
            |problem: String, fix: String| ConfigError::Invalid { key: key.to_owned(), problem, fix };
        let number =
            value.trim().parse().map_err(|_| invalid(format!("is {value:?}"), "give a whole number".into()));
        let mut changed = self.clone();
        match key {
            "repair.mb_per_s" => changed.repair.mb_per_s = number?,
            "repair.scrub_mb_per_s" => changed.repair.scrub_mb_per_s = number?,
            "repair.transfer_mb_per_s" => changed.repair.transfer_mb_per_s = number?,
            _ => {
                let fix = format!(
                    "edit the file and restart the node; keys that can be changed at run time: {}",
                    LIVE.join(", ")
                );
                return Err(invalid("cannot be changed while the node is running".into(), fix));
            }
        }
        changed.check()?;
        changed.origins.note(key, Origin::Command);
        *self = changed;
        Ok(())
    }
}

/// Formats a value for display. An unset value is shown as the key's documented default.
fn text(value: &Value, default: &str) -> String {
    match value {
        Value::Null => default.replace('`', ""),
        Value::String(text) => text.clone(),
        Value::Array(members) => {
            let member = |member: &Value| {
                let of = |field: &str| member[field].as_str().unwrap_or_default().to_owned();
                format!("{} ({}, {})", of("name"), of("client_address"), of("peer_address"))
            };
            members.iter().map(member).collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}

/// Serializes a secret as its length.
pub(super) fn hidden<S: Serializer>(secret: &str, serializer: S) -> Result<S::Ok, S::Error> {
    format!("<{} bytes>", secret.trim_start_matches(crate::base::text::MARK).len()).serialize(serializer)
}

/// Shows a path even if it is not UTF-8.
pub(super) fn path<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    path.to_string_lossy().serialize(serializer)
}

pub(super) fn optional_path<S: Serializer>(path: &Option<PathBuf>, serializer: S) -> Result<S::Ok, S::Error> {
    path.as_deref().map(Path::to_string_lossy).serialize(serializer)
}
