//! Reads the lines of a file or of standard input, for commands that work while they read.
//!
//! A thread reads ahead by a bounded amount and passes on each line as soon as it is complete, so an idle
//! pipe delays nothing.

use crate::lines::{self, Line};
use anyhow::{Context as _, Result};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};

/// The maximum number of lines that are read ahead.
pub(crate) const LINES_AHEAD: usize = 500;
/// The maximum total size of the lines that have been read and not yet dropped. A longer line is passed on
/// alone.
const BYTES_AHEAD: usize = 16 << 20;

/// A line that is not blank.
pub(crate) struct InputLine {
    pub(crate) line: Line,
    _memory: OwnedSemaphorePermit,
}

/// Returns whether the path is `-`, which means standard input or output.
pub(crate) fn is_dash(path: &Path) -> bool {
    path == Path::new("-")
}

/// Opens `path`, or standard input for `-`.
pub(crate) fn open(path: &Path) -> Result<Box<dyn Read + Send>> {
    Ok(match is_dash(path) {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).with_context(|| format!("failed to open {}", path.display()))?),
    })
}

/// Names an encoding that editors and shells apply unnoticed, for a message about bytes that a plugin gets unchanged.
pub(crate) fn encoding_note(bytes: &[u8]) -> Option<&'static str> {
    let (encoding, _) = encoding_rs::Encoding::for_bom(bytes)?;
    Some(if encoding == encoding_rs::UTF_8 { "it begins with a byte order mark" } else { "it is UTF-16" })
}

/// Limits the bytes that a reading thread is ahead of the command.
pub(crate) struct ReadAhead {
    memory: Arc<Semaphore>,
    runtime: Handle,
}

impl ReadAhead {
    pub(crate) fn new() -> ReadAhead {
        ReadAhead { memory: Arc::new(Semaphore::new(BYTES_AHEAD)), runtime: Handle::current() }
    }

    /// Blocks the thread until there is room for `bytes`. Dropping the permit frees it.
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.memory).acquire_many_owned(bytes.min(BYTES_AHEAD) as u32);
        self.runtime.block_on(permit).map_err(io::Error::other)
    }
}

/// Starts reading `path`, or standard input for `-`. A read error is the last item.
pub(crate) fn lines(path: &Path, line_bytes_max: usize) -> Result<mpsc::Receiver<io::Result<InputLine>>> {
    let source = open(path)?;
    let (sender, receiver) = mpsc::channel(LINES_AHEAD);
    let ahead = ReadAhead::new();
    std::thread::Builder::new().name("input".into()).spawn(move || {
        let lines = match lines::lines(source, line_bytes_max) {
            Ok(lines) => lines,
            Err(error) => return drop(sender.blocking_send(Err(error))),
        };
        for line in lines {
            let line = line.and_then(|line| {
                let memory = ahead.reserve(line.text.as_ref().map_or(0, String::len))?;
                Ok(InputLine { line, _memory: memory })
            });
            let is_last = line.is_err();
            if sender.blocking_send(line).is_err() || is_last {
                return;
            }
        }
    })?;
    Ok(receiver)
}
