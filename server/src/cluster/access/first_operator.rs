//! Generates access tokens, including the first operator's. That token is stored in a file that only the
//! node's user can read, and is never sent in a message.
//!
//! ```text
//!   first Add ─▶ file written and synced ─▶ a majority agrees ─▶ the reply names the file
//!                                         └▶ another node was first: the file is deleted
//! ```
//!
//! The file is synced before the change is proposed, so that a crash cannot leave a cluster that nobody can
//! access.

use super::Access;
use crate::base::error::Error;
use crate::base::whole_file::{self, ReadableBy};
use merganser_core::model::catalog::{AccessToken, TokenHash};
use rand::TryRng as _;
use rand::rngs::SysRng;
use std::fs;
use std::path::{Path, PathBuf};

const FILE: &str = "operator.token";
/// Prefix by which people and secret scanners recognize an access token.
const PREFIX: &str = "merganser_";

/// Returns 256 random bits from the operating system.
pub(crate) fn new_key() -> Result<[u8; 32], Error> {
    let mut bytes = [0; 32];
    SysRng.try_fill_bytes(&mut bytes).map_err(|error| Error::System(std::io::Error::other(error)))?;
    Ok(bytes)
}

/// Returns a new access token with 256 random bits.
pub(crate) fn new_token() -> Result<String, Error> {
    let hex: String = new_key()?.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{PREFIX}{hex}"))
}

/// The access token that the first operator gets if this node creates the first principal.
pub(crate) struct FirstOperator {
    pub(crate) token: AccessToken,
    file: PathBuf,
}

impl FirstOperator {
    /// Writes the token file, or reuses an existing one, because an earlier attempt may still turn out to
    /// have succeeded.
    pub(crate) fn prepare(dir: &Path) -> Result<FirstOperator, Error> {
        let file = dir.join(FILE);
        let text = match fs::read_to_string(&file) {
            Ok(text) if text.trim().len() == PREFIX.len() + 64 => text.trim().to_owned(),
            _ => {
                let token = new_token()?;
                whole_file::replace(&file, format!("{token}\n").as_bytes(), ReadableBy::Owner)
                    .map_err(Error::at(&file))?;
                token
            }
        };
        Ok(FirstOperator {
            token: AccessToken { hash: TokenHash::of(text.as_bytes()), expires_ms: None },
            file,
        })
    }

    /// Returns the file's path if its token now belongs to an operator. Deletes the file if the token is
    /// known to be unused.
    pub(crate) fn file(self, access: &Access) -> Option<PathBuf> {
        if access.has(self.token.hash) {
            return Some(self.file);
        }
        // If this node knows no principal, it may not have learned of the change yet.
        if !access.is_open() {
            // A leftover file is harmless: its token grants nothing.
            let _ = fs::remove_file(&self.file);
        }
        None
    }
}
