//! Tokens, and that of the first operator: in a file that only the node's user can read, and in no message.
//!
//! ```text
//!   the first Add ─▶ the file, synced ─▶ a majority agrees ─▶ the answer names the file
//!                                      └▶ others were first: the file goes
//! ```
//!
//! The file is there before anybody agrees, so that no crash leaves a cluster that nobody can open. In: the data directory. Out: a
//! token and its file. Absent: whether there is an operator, which core says.

use super::Access;
use crate::error::Error;
use crate::owner::sync_dir;
use merganser_core::catalog::{Token, TokenHash};
use rand::TryRngCore as _;
use rand::rngs::OsRng;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

const FILE: &str = "operator.token";
const TEMPORARY: &str = "operator.token.tmp";
/// By which people, and programs that look for secrets, know a token.
const PREFIX: &str = "merganser_";

/// 256 random bits of the operating system.
pub(crate) fn new_key() -> Result<[u8; 32], Error> {
    let mut bytes = [0; 32];
    OsRng.try_fill_bytes(&mut bytes).map_err(|error| Error::System(std::io::Error::other(error)))?;
    Ok(bytes)
}

/// A token of as many.
pub(crate) fn new_token() -> Result<String, Error> {
    let hex: String = new_key()?.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{PREFIX}{hex}"))
}

/// The token that the first operator gets if this node is asked for the first principal.
pub(crate) struct FirstOperator {
    pub(crate) token: Token,
    file: PathBuf,
}

impl FirstOperator {
    /// Its file is written unless it is there: an earlier attempt may yet turn out to have held.
    pub(crate) fn prepare(dir: &Path) -> Result<FirstOperator, Error> {
        let file = dir.join(FILE);
        let text = match fs::read_to_string(&file) {
            Ok(text) if text.trim().len() == PREFIX.len() + 64 => text.trim().to_owned(),
            _ => {
                let token = new_token()?;
                write(dir, &token).map_err(Error::at(&file))?;
                token
            }
        };
        Ok(FirstOperator { token: Token { hash: TokenHash::of(text.as_bytes()), expires_ms: None }, file })
    }

    /// The file, if the token in it is an operator's now. If it certainly is nobody's, the file goes.
    pub(crate) fn file(self, access: &Access) -> Option<PathBuf> {
        if access.has(self.token.hash) {
            return Some(self.file);
        }
        // While nobody is a principal here, this node may not have heard yet.
        if !access.is_open() {
            // One that stays opens nothing.
            let _ = fs::remove_file(&self.file);
        }
        None
    }
}

fn write(dir: &Path, token: &str) -> std::io::Result<()> {
    let temporary = dir.join(TEMPORARY);
    // One that a crash left behind may be readable to others.
    let _ = fs::remove_file(&temporary);
    let mut file: File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    writeln!(file, "{token}")?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(FILE))?;
    sync_dir(dir)
}
