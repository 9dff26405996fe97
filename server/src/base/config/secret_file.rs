//! Reads the file that holds the cluster's secret.
//!
//! The secret is the text as it is written, with its spaces and a UTF-8 byte order mark, because the keys of saved
//! contexts are derived from exactly those bytes. Editors add the mark unseen, so a node proves the secret as
//! written, and accepts a proof with or without the mark.

use super::{ConfigError, Secret};
use crate::base::text::{self, MARK};
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4096;

/// Reads the cluster's secret, and the former one if the file still has it.
pub(crate) fn read_secret(path: &Path) -> Result<Secret, ConfigError> {
    let invalid = |problem: String, fix: String| ConfigError::Invalid {
        key: "cluster.secret_file".into(),
        problem: format!("names {}{problem}", path.display()),
        fix,
    };
    let written = text::read_bytes(path, FILE_BYTES_MAX).and_then(|bytes| text::as_written(&bytes));
    let written = written.map_err(|error| {
        invalid(format!(": {error}"), format!("name a text file of 16 to {FILE_BYTES_MAX} bytes"))
    })?;
    let secret = parse(&written);
    match secret.check() {
        Err(_) if written.contains('\0') => {
            Err(invalid(format!(": {}", text::HAS_NUL), "leave the secret itself unchanged".into()))
        }
        Err(ConfigError::Invalid { problem, fix, .. }) => {
            Err(invalid(format!(", whose secret {problem}"), fix))
        }
        checked => checked.map(|()| secret),
    }
}

/// Drops blank lines. A file that has some before its last line end loses its mark with them.
fn parse(written: &str) -> Secret {
    let written = written.trim_end_matches(['\r', '\n']);
    let bare = written.lines().map(|line| line.trim_start_matches(MARK));
    let filled = Vec::from_iter(bare.filter(|line| !line.trim().is_empty()));
    Secret(if filled.len() == written.lines().count() { written.into() } else { filled.join("\n") })
}

impl Secret {
    /// Reads a file as a node reads its `cluster.secret_file`.
    pub fn read(path: &Path) -> Result<Secret, ConfigError> {
        read_secret(path)
    }

    /// The secrets that a peer may prove: each of this node's, without and with a byte order mark.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = String> {
        let bare = self.each().map(|secret| secret.strip_prefix(MARK).unwrap_or(secret));
        bare.flat_map(|secret| [secret.to_owned(), format!("{MARK}{secret}")])
    }

    /// Whether a line begins or ends with white space, which counts as part of the secret.
    pub(super) fn has_surrounding_spaces(&self) -> bool {
        self.accepted().any(|secret| secret.trim() != secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "0123456789abcdef-new";
    const OLD: &str = "0123456789abcdef-old";

    fn read(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let secret = read_secret(file.path()).map_err(|error| error.to_string())?;
        Ok(secret.each().map(str::to_owned).collect())
    }

    #[test]
    fn a_mark_and_spaces_are_part_of_the_secret() {
        for line in
            [NEW.to_owned(), format!("{MARK}{NEW}"), format!(" {NEW} "), format!("{MARK}thirteen char")]
        {
            for end in ["", "\n", "\r\n\r\n"] {
                assert_eq!(read(format!("{line}{end}")).unwrap(), [line.as_str()]);
                assert_eq!(read(format!("{line}\r\n{OLD}{end}")).unwrap(), [line.as_str(), OLD]);
            }
        }
    }

    #[test]
    fn blank_lines_and_utf16_do_not_change_the_secret() {
        assert_eq!(read(format!("{MARK}{NEW}\n   \n")).unwrap(), [NEW]);
        assert_eq!(read(format!("{MARK}\r\n{NEW}\r\n\r\n{OLD}")).unwrap(), [NEW, OLD]);
        let utf16: Vec<u8> = format!("{MARK}{NEW}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(utf16).unwrap(), [NEW]);
    }

    #[test]
    fn a_refusal_names_the_key_of_the_file_and_the_cause() {
        let rows: [(&[u8], &str); 5] = [
            (b"short\n", "whose secret has 5 bytes"),
            (b"0\x001\x002\x003\x004\x005\x006\x007\x008\x00\n\x00", "UTF-16 without a byte order mark"),
            (b"\n \n", "whose secret has 0 bytes"),
            (b"0123456789abcdef\xe9", "line 1: byte 0xE9 is not UTF-8"),
            (&[b'x'; 4097], "larger than 4096 bytes"),
        ];
        for (bytes, cause) in rows {
            let error = read(bytes).unwrap_err();
            assert!(error.starts_with("`cluster.secret_file` names /") && error.contains(cause), "{error}");
        }
    }
}
