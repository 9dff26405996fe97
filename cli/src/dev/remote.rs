//! Sends commands to a running `merganser dev` from another terminal, as in `merganser dev grow 4`.
//!
//! The client writes one line to a Unix socket in the cluster's directory, which only the file's owner may
//! use. The supervisor responds with what its console would print, as one JSON object per line.

use crate::failure::{Exit, Failure};
use crate::output::Output;
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::mpsc;

const SOCKET: &str = "console";
const LINE_BYTES_MAX: u64 = 4 << 10;
/// The read and write timeout of the socket, which bounds how long an unresponsive terminal can block the
/// console.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A command from another terminal.
#[derive(Deserialize, Serialize)]
pub(super) struct RemoteCommand {
    pub(super) line: String,
    /// Whether that terminal requests JSON output.
    pub(super) json: bool,
}

/// One event, formatted for the remote terminal.
#[derive(Deserialize, Serialize)]
struct RemoteEvent {
    text: String,
    is_failure: bool,
}

/// Listens on the console socket, and yields each command with the connection that awaits its events. The
/// caller must have locked the directory.
pub(super) fn listen(dir: &Path) -> io::Result<mpsc::Receiver<(RemoteCommand, UnixStream)>> {
    let path = dir.join(SOCKET);
    // Remove a socket left by an earlier run.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    let (send, remote_commands) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut remote_commands =
            listener.incoming().map_while(Result::ok).filter_map(|stream| read(stream).ok());
        let _ = remote_commands.try_for_each(|order| send.blocking_send(order));
    });
    Ok(remote_commands)
}

/// Returns whether a cluster is running in `dir`.
pub(crate) fn is_running(dir: &Path) -> bool {
    UnixStream::connect(dir.join(SOCKET)).is_ok()
}

fn read(stream: UnixStream) -> io::Result<(RemoteCommand, UnixStream)> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let mut line = String::new();
    BufReader::new((&stream).take(LINE_BYTES_MAX)).read_line(&mut line)?;
    Ok((serde_json::from_str(&line)?, stream))
}

fn write(mut stream: &UnixStream, what: &impl Serialize) -> io::Result<()> {
    stream.write_all(&[&serde_json::to_vec(what)?[..], b"\n"].concat())
}

/// Sends one event to the terminal that issued a command. Errors are ignored, because the terminal may have
/// disconnected.
pub(super) fn send_event(terminal: &UnixStream, text: String, is_failure: bool) {
    let _ = write(terminal, &RemoteEvent { text, is_failure });
}

/// Sends a command to the cluster in `dir`, and prints its events until the command has finished.
pub(super) fn send(dir: &Path, order: &RemoteCommand, output: Output) -> Result<Exit> {
    let stream = UnixStream::connect(dir.join(SOCKET)).map_err(|error| {
        let what = format!("no `merganser dev` is responding in {}: {error}", dir.display());
        Failure::new("not_running", what, "start it in another terminal, or pass its directory with --dir")
    })?;
    write(&stream, order)?;
    let mut exit = None;
    for line in BufReader::new(stream).lines() {
        let RemoteEvent { text, is_failure } = serde_json::from_str(&line?)?;
        output.raw(format!("{text}\n").as_bytes())?;
        exit = Some(if is_failure || exit == Some(Exit::Error) { Exit::Error } else { Exit::Ok });
    }
    exit.context("the cluster stopped before it responded")
}
