//! Finds the client certificates of a cluster that `dev`, `serve` or the Debian package has set up on this machine.

use crate::args::PORT_DEFAULT;
use crate::cert::{Authority, operator_in};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The default directory of `merganser dev`.
const DEV_DIR: &str = "merganser-data";
/// The Debian package's certificate authority.
const PACKAGE_AUTHORITY_DIR: &str = "/etc/merganser/local-certs";
/// Exists while the Debian package's node runs.
const PACKAGE_RUNTIME_DIR: &str = "/run/merganser";

/// Returns the directory of the certificates for the nodes at `addresses`, or `None` for plaintext.
pub(crate) fn find(addresses: &[String]) -> Option<PathBuf> {
    let ports: Vec<u16> = addresses.iter().map(|address| local_port(address)).collect::<Option<_>>()?;
    let existing = |dir: PathBuf| dir.is_dir().then_some(dir);
    let of_dev = existing(Path::new(DEV_DIR).join("client"));
    let of_package = || {
        let dir = Path::new(PACKAGE_AUTHORITY_DIR);
        let is_its_node = ports.contains(&PORT_DEFAULT) && Path::new(PACKAGE_RUNTIME_DIR).is_dir();
        (is_its_node && dir.is_dir()).then(|| operator_in(dir))
    };
    match of_package().or_else(|| existing(operator_in(Path::new(Authority::DIR_LOOPBACK)))) {
        Some(dir) if !crate::dev::is_running(Path::new(DEV_DIR)) => Some(dir),
        _ => of_dev,
    }
}

/// Returns the port of an address that is on this machine, without a DNS lookup.
fn local_port(address: &str) -> Option<u16> {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let (host, port) = address.rsplit_once(':')?;
    let is_loopback = address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    port.parse().ok().filter(|_| is_loopback || host.eq_ignore_ascii_case("localhost"))
}
