//! `cert`: creates the certificate authority, the certificates and the cluster secret.
//!
//! ```text
//!   certs/ca.crt, ca.key          the certificate authority; its key stays with the operator
//!   certs/cluster.secret          the same on all nodes; during a rotation, line 2 is the previous secret
//!   certs/nodes/a/                a node's `tls.dir`, and the secret
//!   certs/clients/ada/            a client's --tls
//! ```
//!
//! Issuing a certificate again renews it, and a running node reloads it. The operator copies the files to
//! their machines.

mod authority;

pub(crate) use authority::{Authority, Certificates, local_addresses};

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::whole_file::{self, ReadableBy};
use anyhow::Result;
use clap::{Args, Subcommand};
use merganser_core::model::catalog::FIRST_OPERATOR;
use merganser_server::Holder;
use rand::Rng as _;
use serde_json::json;
use std::path::{Path, PathBuf};

const SECRET: &str = "cluster.secret";

#[derive(Debug, Args)]
pub(crate) struct CertArgs {
    /// Directory that holds the certificate authority and receives the certificates.
    #[arg(long, default_value = Authority::DIR_DEFAULT, global = true)]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a cluster's certificate authority (CA) and its secret.
    Ca {
        /// The cluster's name, as in `cluster.name`.
        cluster: String,
        #[arg(long, default_value_t = Authority::DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Rotate the cluster secret while the nodes are running.
    Secret {
        /// Remove the previous secret, once all nodes have the new one.
        #[arg(long)]
        forget_former: bool,
    },
    /// Create or renew node certificates.
    Node {
        /// The nodes' names, as in `node.name`.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Host names or IP addresses at which clients reach the node; the loopback addresses are always
        /// included.
        #[arg(long = "address", value_name = "HOST", value_delimiter = ',', value_parser = crate::args::list_item)]
        addresses: Vec<String>,
        #[arg(long, default_value_t = Certificates::DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
    },
    /// Create or renew a client certificate.
    Client {
        /// The name of the application or person.
        name: String,
        #[arg(long, default_value_t = Certificates::DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
    },
}

pub(crate) fn run(args: CertArgs, output: Output) -> Result<Exit> {
    let dir = &args.dir;
    let (made, next) = match args.command {
        Command::Ca { cluster, days } => {
            create(dir, &cluster, days)?;
            let next = "keep ca.key off the nodes; next: merganser cert node NAME --address HOST";
            (vec![dir.clone()], next.to_owned())
        }
        Command::Secret { forget_former } => replace_secret(dir, forget_former)?,
        Command::Node { names, mut addresses, days } => {
            addresses.extend(local_addresses());
            let authority = open(dir)?;
            let secret = secret_in(dir)?;
            let node_dirs = names.iter().map(|name| Ok(dir.join("nodes").join(file_name(name)?)));
            let node_dirs = node_dirs.collect::<Result<Vec<_>>>()?;
            for (name, client_dir) in names.into_iter().zip(&node_dirs) {
                authority.issue(Holder::Node(name), &addresses, days, client_dir)?;
                whole_file::replace(&client_dir.join(SECRET), secret.as_bytes(), ReadableBy::Owner)?;
            }
            let next = "copy each directory to its node, and set `tls.dir` to it and `cluster.secret_file` to \
                the secret in it";
            (node_dirs, next.to_owned())
        }
        Command::Client { name, days } => {
            let client_dir = dir.join("clients").join(file_name(&name)?);
            open(dir)?.issue(Holder::Client(name), &[], days, &client_dir)?;
            let next = format!("use it with --tls {0}, or MERGANSER_TLS={0}", client_dir.display());
            (vec![client_dir], next)
        }
    };
    let made: Vec<String> = made.iter().map(|dir| dir.display().to_string()).collect();
    output.result(|| format!("created {}\n{next}", made.join(", ")), || json!({ "made": made }))?;
    Ok(Exit::Ok)
}

/// Creates a certificate authority and a cluster secret in `dir`.
pub(crate) fn create(dir: &Path, cluster: &str, days: u32) -> Result<()> {
    // The key may have been moved to a safer place.
    if let Some(file) = ["ca.key", "ca.crt", SECRET].into_iter().find(|file| dir.join(file).exists()) {
        let what = format!("{} already holds a certificate authority's {file}", dir.display());
        let hint = "replacing it would invalidate the certificates that it issued; use another directory, or put \
            ca.key back to issue more";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::new(cluster, days)?.write(dir)?;
    whole_file::replace(&dir.join(SECRET), new_secret().as_bytes(), ReadableBy::Owner)
}

/// Returns the directory of the operator's certificate, below that of its authority.
pub(crate) fn operator_in(dir: &Path) -> PathBuf {
    dir.join("clients").join(FIRST_OPERATOR)
}

/// Reads the cluster secret in `dir`, exactly as a node reads it.
pub(crate) fn secret_in(dir: &Path) -> Result<String> {
    Ok(merganser_server::Secret::read(&dir.join(SECRET))?.0)
}

/// Generates a cluster secret: 32 random bytes in hexadecimal.
pub(crate) fn new_secret() -> String {
    let mut secret = [0; 32];
    rand::rng().fill_bytes(&mut secret);
    hex::encode(secret)
}

/// Adds a new secret, or removes the previous one, in `dir` and in each node's directory under it. Returns
/// the changed files and the operator's next step.
fn replace_secret(dir: &Path, forget_former: bool) -> Result<(Vec<PathBuf>, String)> {
    let file = dir.join(SECRET);
    let known = secret_in(dir)?;
    let mut lines = known.lines();
    let (newest, former) = (lines.next().unwrap_or_default(), lines.next());
    let (secret, next) = match (forget_former, former) {
        (false, None) => (
            format!("{}\n{newest}", new_secret()),
            "copy each file to its node, which reloads it within 10 s (`secret_read`); then: \
             merganser cert secret --forget-former",
        ),
        (true, Some(_)) => {
            (newest.to_owned(), "copy each file to its node; the previous secret is then no longer accepted")
        }
        (false, Some(_)) => {
            let what = format!("a rotation of the secret in {} is already in progress", file.display());
            let hint = "once all nodes have the new secret: merganser cert secret --forget-former";
            return Err(Failure::new("certificate", what, hint).into());
        }
        (true, None) => {
            let what = format!("{} holds no previous secret", file.display());
            return Err(Failure::new(
                "certificate",
                what,
                "create a new secret first: merganser cert secret",
            )
            .into());
        }
    };
    let mut files = vec![file];
    if let Ok(nodes) = std::fs::read_dir(dir.join("nodes")) {
        let of_nodes = nodes.filter_map(|node| Some(node.ok()?.path().join(SECRET)));
        files.extend(of_nodes.filter(|file| file.exists()));
    }
    files.sort();
    for file in &files {
        whole_file::replace(file, secret.as_bytes(), ReadableBy::Owner)?;
    }
    Ok((files, next.to_owned()))
}

fn open(dir: &Path) -> Result<Authority> {
    if !dir.join("ca.key").exists() {
        let what = format!("{} holds no certificate authority", dir.display());
        let hint = "create one with `merganser cert ca CLUSTER`, or pass its directory with --dir";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::open(dir)
}

fn file_name(name: &str) -> Result<&str> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
        let what = format!("{name:?} is not a valid directory name");
        return Err(
            Failure::usage(what, "choose a name that contains no `/` and does not begin with a dot").into()
        );
    }
    Ok(name)
}
