//! What holds for a node, and who said so: for operators who look at one that runs, or is about to.
//!
//! In: a configuration, and what is known of its sources. Out: a line for each key; secrets as their length. And the few values that
//! may change while the node runs. Absent: what the keys mean; see `keys`.

use super::keys::{KEYS, nearest};
use super::{Config, ConfigError};
use serde::{Serialize as _, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// Who said a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Nobody: it is the default.
    Default,
    /// The configuration file.
    File(PathBuf),
    /// A variable of this name.
    Environment(String),
    /// `--set`.
    Flag,
    /// The operating system allows no more.
    System,
    /// An operator, while the node runs; until it stops.
    Command,
    /// The program that started the node within itself.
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

/// Who said which key. Empty of a configuration that was not read from anywhere.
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

/// A key and what holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `section.name`.
    pub key: &'static str,
    /// As a file would say it; of a secret, its length.
    pub value: String,
    /// Who said so.
    pub origin: Origin,
}

/// What an operator may change while a node runs.
pub const LIVE: [&str; 3] = ["repair.mb_per_s", "repair.scrub_mb_per_s", "repair.transfer_mb_per_s"];

impl Config {
    /// All keys, in the order of the file.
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

    /// Changes one of [`LIVE`]; refuses what cannot be, and then nothing has changed.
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
                let fix = format!("change the file and start it again; while it runs: {}", LIVE.join(", "));
                return Err(invalid("does not change while the node runs".into(), fix));
            }
        }
        changed.check()?;
        changed.origins.note(key, Origin::Command);
        *self = changed;
        Ok(())
    }
}

/// A value for people; where there is none, what its key's default says.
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

/// How a secret is shown.
pub(super) fn hidden<S: Serializer>(secret: &str, serializer: S) -> Result<S::Ok, S::Error> {
    format!("<{} bytes>", secret.trim_start_matches(merganser_text::MARK).len()).serialize(serializer)
}

/// Shows a path even if it is not UTF-8.
pub(super) fn path<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    path.to_string_lossy().serialize(serializer)
}

pub(super) fn optional_path<S: Serializer>(path: &Option<PathBuf>, serializer: S) -> Result<S::Ok, S::Error> {
    path.as_deref().map(Path::to_string_lossy).serialize(serializer)
}
