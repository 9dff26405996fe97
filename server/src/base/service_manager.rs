//! Reports the node's state to the service manager with the `sd_notify(3)` protocol.
//!
//! Datagrams go to `NOTIFY_SOCKET`, which systemd sets for `Type=notify`. Without that variable nothing is
//! sent. Sending never blocks, and the watchdog is not supported.
//!
//! The `sd-notify` crate is not used, because it can block and cannot reach an abstract socket.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use tokio::sync::watch;

/// Notifies the service manager whenever the node starts or stops serving. Never returns.
pub(crate) async fn follow(mut serving: watch::Receiver<bool>) {
    notify("STATUS=joining: waiting for the members to verify this node's disk");
    while serving.wait_for(|serving| *serving).await.is_ok() {
        notify("READY=1\nSTATUS=serving");
        if serving.wait_for(|serving| !*serving).await.is_err() {
            break;
        }
        notify("STATUS=not serving: see the log");
    }
    std::future::pending().await
}

/// Sends `state`, lines of NAME=VALUE, to the service manager, if there is one.
pub(crate) fn notify(state: &str) {
    let told = std::env::var_os("NOTIFY_SOCKET").map_or(Ok(()), |socket| send(&socket, state));
    if let Err(error) = told {
        tracing::warn!(%error, state, "service_manager_not_told");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(state.as_bytes(), &address(socket)?)?;
    Ok(())
}

/// Parses the socket's name. On Linux, a leading `@` denotes the abstract namespace.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = std::os::unix::ffi::OsStrExt::as_bytes(socket).strip_prefix(b"@") {
        return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_os = "linux")]
    use std::os::unix::ffi::OsStrExt as _;

    fn check(bound: &UnixDatagram, name: &OsStr) {
        send(name, "READY=1\nSTATUS=serving").unwrap();
        let mut datagram = [0; 64];
        let length = bound.recv(&mut datagram).unwrap();
        assert_eq!(&datagram[..length], b"READY=1\nSTATUS=serving", "{name:?}");
    }

    #[test]
    fn a_manager_is_reached_at_a_path_and_by_an_abstract_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        check(&UnixDatagram::bind(&path).unwrap(), path.as_os_str());
        #[cfg(target_os = "linux")]
        {
            let name = OsStr::from_bytes(&[b"@", path.as_os_str().as_bytes()].concat()).to_owned();
            check(&UnixDatagram::bind_addr(&address(&name).unwrap()).unwrap(), &name);
        }
    }

    #[test]
    fn a_manager_that_is_gone_is_an_error_and_no_wait() {
        let dir = tempfile::tempdir().unwrap();
        assert!(send(dir.path().join("nobody").as_os_str(), "READY=1").is_err());
    }
}
