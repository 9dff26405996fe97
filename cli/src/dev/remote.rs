//! The console of a running `merganser dev`, from another terminal: `merganser dev grow 4`.
//!
//! In: one line on a socket in the cluster's directory, which only its owner may use. Out: what the console would have printed, a JSON
//! object a line. Absent: what the words mean (`console`).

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
/// A terminal that neither says nor takes anything holds the console up for so long.
const PATIENCE: Duration = Duration::from_secs(2);

/// A command from another terminal.
#[derive(Deserialize, Serialize)]
pub(super) struct Order {
    pub(super) line: String,
    /// Whether a program listens there.
    pub(super) json: bool,
}

/// One event, as that terminal wants it.
#[derive(Deserialize, Serialize)]
struct Told {
    text: String,
    is_failure: bool,
}

/// Orders as they come, each with the terminal that waits for its events. Requires: this process has locked the directory.
pub(super) fn listen(dir: &Path) -> io::Result<mpsc::Receiver<(Order, UnixStream)>> {
    let path = dir.join(SOCKET);
    // An earlier run has left it.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    let (send, orders) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut orders = listener.incoming().map_while(Result::ok).filter_map(|stream| read(stream).ok());
        let _ = orders.try_for_each(|order| send.blocking_send(order));
    });
    Ok(orders)
}

fn read(stream: UnixStream) -> io::Result<(Order, UnixStream)> {
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let mut line = String::new();
    BufReader::new((&stream).take(LINE_BYTES_MAX)).read_line(&mut line)?;
    Ok((serde_json::from_str(&line)?, stream))
}

fn write(mut stream: &UnixStream, what: &impl Serialize) -> io::Result<()> {
    stream.write_all(&[&serde_json::to_vec(what)?[..], b"\n"].concat())
}

/// Tells the terminal of an order of one event. A terminal that has gone stops nothing.
pub(super) fn tell(terminal: &UnixStream, text: String, is_failure: bool) {
    let _ = write(terminal, &Told { text, is_failure });
}

/// Has the cluster of this directory carry an order out, and prints what it says until that is done.
pub(super) fn send(dir: &Path, order: &Order, output: Output) -> Result<Exit> {
    let stream = UnixStream::connect(dir.join(SOCKET)).map_err(|error| {
        let what = format!("no `merganser dev` answers in {}: {error}", dir.display());
        Failure::new("not_running", what, "start it in another terminal, or name its --dir")
    })?;
    write(&stream, order)?;
    let mut exit = None;
    for line in BufReader::new(stream).lines() {
        let Told { text, is_failure } = serde_json::from_str(&line?)?;
        output.raw(format!("{text}\n").as_bytes())?;
        exit = Some(if is_failure || exit == Some(Exit::Error) { Exit::Error } else { Exit::Ok });
    }
    exit.context("the cluster has stopped before it answered")
}
