//! Reads the bytes of a write from an argument, a file or standard input.

use crate::failure::Failure;
use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use merganser_client::VALUE_BYTES_MAX;
use std::{
    ffi::OsString,
    io::{IsTerminal, Read as _},
    path::{Path, PathBuf},
};

/// Where the bytes to send come from.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// The value [default: read from --file, or from standard input]. After `--` it may begin with a dash.
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Read the value from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
}

/// Reads the value. Reads at most one byte more than the size limit, so that oversized input gives an error
/// without exhausting memory.
pub(crate) fn read_bytes(what: &str, bytes: &Source) -> Result<Bytes> {
    let limit = VALUE_BYTES_MAX as u64 + 1;
    let mut read = Vec::new();
    match (&bytes.value, &bytes.file) {
        (Some(value), _) => return Ok(Bytes::from(value.clone().into_encoded_bytes())),
        (None, Some(path)) if path.as_path() != Path::new("-") => {
            let file = std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut read));
            file.map_err(|error| {
                Failure::new("file", format!("{}: {error}", path.display()), "pass a readable file")
            })?;
        }
        (None, _) if std::io::stdin().is_terminal() => {
            return Err(Failure::usage(
                format!("no {what} given"),
                "give it as an argument, with --file, or through a pipe",
            )
            .into());
        }
        (None, _) => {
            std::io::stdin().lock().take(limit).read_to_end(&mut read)?;
        }
    }
    if read.len() as u64 == limit {
        let message = format!("the {what} is larger than {VALUE_BYTES_MAX} bytes");
        return Err(
            Failure::new("too_large", message, "send less: a value may be split over several keys").into()
        );
    }
    Ok(Bytes::from(read))
}
