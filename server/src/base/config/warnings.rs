//! Warnings about settings that are valid but probably unintended.

use super::Config;
use tracing::level_filters::LevelFilter;

impl Config {
    /// One sentence for each setting that is valid but probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.cluster.secret.has_surrounding_spaces() {
            let key =
                if self.cluster.secret_file.is_some() { "cluster.secret_file" } else { "cluster.secret" };
            warnings.push(format!(
                "the secret in `{key}` begins or ends with white space, which is part of it and must be the same on all nodes"
            ));
        }
        // A filter takes any other word for the name of a module, and then logs that module alone.
        let level = self.log.level.trim();
        let names_module = level.contains(['=', ',', '_', ':']);
        if level.is_empty() || (!names_module && level.parse::<LevelFilter>().is_err()) {
            warnings.push(format!(
                "`log.level` is {level:?}, which is not a level, so the node logs nothing; use error, warn, info, debug or trace"
            ));
        }
        warnings
    }
}
