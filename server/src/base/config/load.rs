//! Loads a [`Config`] from the file, the environment and flags; later sources win.
//!
//! Unknown keys are rejected, with the most similar known key, before types are checked. Environment
//! variables without `__` belong to other programs and are ignored.

use super::keys::{KEYS, Key, MEMBER_KEYS, nearest};
use super::{Config, ConfigError, Origin, Origins, auto, read_secret};
use crate::base::text::SMALL_FILE_BYTES_MAX;
use ::config::{Environment, File, FileFormat, Value, ValueKind};
use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

impl Config {
    /// Reads `file`, then `MERGANSER_SECTION__KEY` variables, then `overrides` (`section.key`, value), and
    /// validates the result.
    pub fn load(file: Option<&Path>, overrides: &[(String, String)]) -> Result<Config, ConfigError> {
        Config::load_unchecked(file, overrides)?.checked()
    }

    /// Validates this configuration and returns it. An error names the source of the invalid value.
    pub fn checked(self) -> Result<Config, ConfigError> {
        self.check().map_err(|error| self.with_origin(error))?;
        Ok(self)
    }

    /// Like [`Config::load`], for a caller that changes the result and then calls [`Config::checked`].
    pub fn load_unchecked(
        file: Option<&Path>,
        overrides: &[(String, String)],
    ) -> Result<Config, ConfigError> {
        let text = match file {
            Some(path) => Some(
                crate::base::text::read(path, SMALL_FILE_BYTES_MAX)
                    .map_err(|error| ConfigError::Unreadable(format!("{}: {error}", path.display())))?,
            ),
            None => None,
        };
        let mut config = read(text.as_deref(), variables(std::env::vars_os())?, overrides)?;
        config.check_paths().map_err(|error| config.with_origin(error))?;
        let base = file.and_then(Path::parent).unwrap_or(Path::new(""));
        if let Some(secret_file) = config.cluster.secret_file.take() {
            if !config.cluster.secret.0.is_empty() {
                return Err(ConfigError::Invalid {
                    key: "cluster.secret_file".into(),
                    problem: "and `cluster.secret` are both set".into(),
                    fix: "set only one of them".into(),
                });
            }
            let secret_file = base.join(secret_file);
            config.cluster.secret = read_secret(&secret_file)?;
            config.origins.note("cluster.secret", Origin::File(secret_file.clone()));
            config.cluster.secret_file = Some(secret_file);
        }
        if !config.storage.dir.as_os_str().is_empty() {
            // The path must not depend on the working directory, or the node could start with an empty disk.
            config.storage.dir = base.join(&config.storage.dir);
        }
        config.tls.dir = config.tls.dir.map(|dir| base.join(dir));
        for origin in config.origins.0.values_mut() {
            if let (Origin::File(path), Some(file)) = (origin, file)
                && path.as_os_str().is_empty()
            {
                *path = file.to_owned();
            }
        }
        config.audit.file = config.audit.file.map(|file| base.join(file));
        config.traces.ca_file = config.traces.ca_file.map(|file| base.join(file));
        Ok(config)
    }

    /// Rejects empty paths, which would resolve to the directory of the configuration file.
    fn check_paths(&self) -> Result<(), ConfigError> {
        let paths = [
            ("cluster.secret_file", &self.cluster.secret_file),
            ("audit.file", &self.audit.file),
            ("traces.ca_file", &self.traces.ca_file),
        ];
        match paths.iter().find(|(_, path)| path.as_ref().is_some_and(|path| path.as_os_str().is_empty())) {
            Some((key, _)) => Err(ConfigError::Invalid {
                key: (*key).into(),
                problem: "is empty".into(),
                fix: "name a file, or leave the key out".into(),
            }),
            None => Ok(()),
        }
    }

    /// Adds the source of an invalid value to `error`, if it is the environment or a flag.
    fn with_origin(&self, mut error: ConfigError) -> ConfigError {
        if let ConfigError::Invalid { key, problem, .. } = &mut error
            && let Some(origin @ (Origin::Environment(_) | Origin::Flag)) = self.origins.of(key)
        {
            *problem = format!("{problem} (set by {origin})");
        }
        error
    }
}

fn is_ours(variable: &str) -> bool {
    variable.starts_with("MERGANSER_") && variable.contains("__")
}

/// The variables that configure a node. Those of other programs need not be text.
pub(super) fn variables(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<HashMap<String, String>, ConfigError> {
    let named = environment.map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    let as_text = |(name, value): (String, OsString)| match value.into_string() {
        Ok(value) => Ok((name, value)),
        Err(_) => Err(ConfigError::Unreadable(format!("the value of {name} is not UTF-8"))),
    };
    named.filter(|(name, _)| is_ours(name)).map(as_text).collect()
}

/// Merges and deserializes the sources, without validating the values.
pub(super) fn read(
    text: Option<&str>,
    environment: HashMap<String, String>,
    overrides: &[(String, String)],
) -> Result<Config, ConfigError> {
    let environment: HashMap<_, _> = environment.into_iter().filter(|(name, _)| is_ours(name)).collect();
    let origins = origins(text.unwrap_or(""), &environment, overrides)?;
    let variables = Environment::with_prefix("MERGANSER").prefix_separator("_").separator("__");
    let mut builder = ::config::Config::builder()
        .add_source(File::from_str(text.unwrap_or(""), FileFormat::Toml))
        .add_source(variables.source(Some(environment)));
    for (key, value) in overrides {
        known(key)?;
        builder = builder.set_override(key, value.as_str()).map_err(unreadable)?;
    }
    let given = builder.build_cloned().map_err(unreadable)?;
    for (key, value) in auto::resolve(&given) {
        builder = builder.set_override(key, value.to_string()).map_err(unreadable)?;
    }
    let merged = builder.build().map_err(unreadable)?;
    let sections: HashMap<String, Value> = merged.clone().try_deserialize().map_err(unreadable)?;
    let mut sections: Vec<_> = sections.iter().collect();
    sections.sort_by_key(|(name, _)| *name);
    for (section, value) in sections {
        match &value.kind {
            ValueKind::Table(keys) => {
                for (key, value) in keys {
                    known(&format!("{section}.{key}"))?;
                    if let ("cluster", "members", ValueKind::Array(members)) =
                        (section.as_str(), key.as_str(), &value.kind)
                    {
                        members.iter().try_for_each(known_member)?;
                    }
                }
            }
            _ => return known(section).map(|()| unreachable!("every known key is in a section")),
        }
    }
    let config: Config = merged.try_deserialize().map_err(unreadable)?;
    Ok(Config { origins, ..config })
}

/// Returns the source of each key that is set. The caller fills in the file's path.
fn origins(
    text: &str,
    environment: &HashMap<String, String>,
    overrides: &[(String, String)],
) -> Result<Origins, ConfigError> {
    let file = ::config::Config::builder().add_source(File::from_str(text, FileFormat::Toml));
    let file = file.build().map_err(unreadable)?;
    let variable = |key: &str| {
        let name = format!("MERGANSER_{}", key.replacen('.', "__", 1));
        environment.keys().find(|known| known.eq_ignore_ascii_case(&name)).cloned()
    };
    let origin = |key: &Key| {
        let origin = if overrides.iter().any(|(name, _)| name == key.name) {
            Origin::Flag
        } else if let Some(variable) = variable(key.name) {
            Origin::Environment(variable)
        } else if file.get::<Value>(key.name).is_ok() {
            Origin::File(PathBuf::new())
        } else {
            return None;
        };
        Some((key.name.to_owned(), origin))
    };
    Ok(Origins(KEYS.iter().filter_map(origin).collect()))
}

fn known(key: &str) -> Result<(), ConfigError> {
    if KEYS.iter().any(|known| known.name == key) {
        return Ok(());
    }
    let nearest = nearest(key, KEYS.iter().map(|key| key.name)).map(str::to_owned);
    Err(ConfigError::UnknownKey { key: key.to_owned(), nearest })
}

fn known_member(member: &Value) -> Result<(), ConfigError> {
    let ValueKind::Table(keys) = &member.kind else { return Ok(()) };
    for key in keys.keys() {
        if !MEMBER_KEYS.iter().any(|known| known.name == key) {
            let nearest = nearest(key, MEMBER_KEYS.iter().map(|key| key.name));
            return Err(ConfigError::UnknownKey {
                key: format!("cluster.members.{key}"),
                nearest: nearest.map(|name| format!("cluster.members.{name}")),
            });
        }
    }
    Ok(())
}

fn unreadable(error: ::config::ConfigError) -> ConfigError {
    ConfigError::Unreadable(error.to_string())
}
