//! `cert`: all that nodes and clients need to know one another, one command each.
//!
//! ```text
//!   certs/ca.crt, ca.key          the authority; its key stays with the operator
//!   certs/cluster.secret          the same on all nodes; while it is replaced, the former one in a second line
//!   certs/nodes/a/                a node's `tls.dir`, and the secret
//!   certs/clients/ada/            a client's --tls
//! ```
//!
//! In: names. Out: files. Made again, a certificate is renewed: a node reads it while it runs. Absent: how the files get to
//! their machines.

mod authority;

pub(crate) use authority::{Authority, Certificates, local_addresses};

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::whole_file::{self, For};
use anyhow::Result;
use clap::{Args, Subcommand};
use merganser_server::Holder;
use rand::RngCore as _;
use serde_json::json;
use std::path::{Path, PathBuf};

const SECRET: &str = "cluster.secret";

#[derive(Debug, Args)]
pub(crate) struct CertArgs {
    /// Where the authority is, and the certificates go.
    #[arg(long, default_value = Authority::DIR_DEFAULT, global = true)]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make a cluster's authority, and its secret.
    Ca {
        /// The cluster, as in `cluster.name`.
        cluster: String,
        #[arg(long, default_value_t = Authority::DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Replace the cluster's secret, while its nodes run.
    Secret {
        /// All nodes have the new one: forget the one before it.
        #[arg(long)]
        forget_former: bool,
    },
    /// Make or renew certificates of nodes.
    Node {
        /// The nodes, as in `node.name`.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Where clients reach it, by name or IP; this machine's own addresses are always among them.
        #[arg(long = "address", value_name = "HOST", value_delimiter = ',', value_parser = crate::args::list_item)]
        addresses: Vec<String>,
        #[arg(long, default_value_t = Certificates::DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
    },
    /// Make or renew a client's certificate.
    Client {
        /// The application or person.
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
            let next = "keep its ca.key where no node is; next: merganser cert node NAME --address HOST";
            (vec![dir.clone()], next.to_owned())
        }
        Command::Secret { forget_former } => replace_secret(dir, forget_former)?,
        Command::Node { names, mut addresses, days } => {
            addresses.extend(local_addresses());
            let authority = open(dir)?;
            let secret = secret_in(dir)?;
            let homes = names.iter().map(|name| Ok(dir.join("nodes").join(file_name(name)?)));
            let homes = homes.collect::<Result<Vec<_>>>()?;
            for (name, home) in names.into_iter().zip(&homes) {
                authority.issue(Holder::Node(name), &addresses, days, home)?;
                whole_file::replace(&home.join(SECRET), secret.as_bytes(), For::Owner)?;
            }
            let next = "bring each to its node and name it there: `tls.dir`, and `cluster.secret_file` in it";
            (homes, next.to_owned())
        }
        Command::Client { name, days } => {
            let home = dir.join("clients").join(file_name(&name)?);
            open(dir)?.issue(Holder::Client(name), &[], days, &home)?;
            let next = format!("use it with --tls {0}, or MERGANSER_TLS={0}", home.display());
            (vec![home], next)
        }
    };
    let made: Vec<String> = made.iter().map(|dir| dir.display().to_string()).collect();
    output.result(|| format!("made {}\n{next}", made.join(", ")), || json!({ "made": made }))?;
    Ok(Exit::Ok)
}

/// Makes an authority and a secret in `dir`.
pub(crate) fn create(dir: &Path, cluster: &str, days: u32) -> Result<()> {
    if dir.join("ca.key").exists() {
        let what = format!("{} holds an authority already", dir.display());
        let hint = "nobody would believe its certificates any more; choose another --dir";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::new(cluster, days)?.write(dir)?;
    whole_file::replace(&dir.join(SECRET), new_secret().as_bytes(), For::Owner)
}

/// The secret beside an authority, exactly as a node reads it.
pub(crate) fn secret_in(dir: &Path) -> Result<String> {
    Ok(merganser_server::Secret::read(&dir.join(SECRET))?.0)
}

/// A cluster's secret: 32 random bytes in hexadecimal digits.
pub(crate) fn new_secret() -> String {
    let mut secret = [0; 32];
    rand::rng().fill_bytes(&mut secret);
    secret.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Makes another secret, or forgets the former one, here and in what was made for each node. The files, and what comes next.
fn replace_secret(dir: &Path, forget_former: bool) -> Result<(Vec<PathBuf>, String)> {
    let file = dir.join(SECRET);
    let known = secret_in(dir)?;
    let mut lines = known.lines();
    let (newest, former) = (lines.next().unwrap_or_default(), lines.next());
    let (secret, next) = match (forget_former, former) {
        (false, None) => (
            format!("{}\n{newest}", new_secret()),
            "bring each to its node, which reads it within 10 s (`secret_read`); then: merganser cert secret --forget-former",
        ),
        (true, Some(_)) => {
            (newest.to_owned(), "bring each to its node: then the former secret is worth nothing")
        }
        (false, Some(_)) => {
            let what = format!("{} holds a secret that is being replaced", file.display());
            let hint = "once all nodes have it: merganser cert secret --forget-former";
            return Err(Failure::new("certificate", what, hint).into());
        }
        (true, None) => {
            let what = format!("{} holds no former secret", file.display());
            return Err(
                Failure::new("certificate", what, "make a new one first: merganser cert secret").into()
            );
        }
    };
    let mut files = vec![file];
    if let Ok(nodes) = std::fs::read_dir(dir.join("nodes")) {
        let of_nodes = nodes.filter_map(|node| Some(node.ok()?.path().join(SECRET)));
        files.extend(of_nodes.filter(|file| file.exists()));
    }
    files.sort();
    for file in &files {
        whole_file::replace(file, secret.as_bytes(), For::Owner)?;
    }
    Ok((files, next.to_owned()))
}

fn open(dir: &Path) -> Result<Authority> {
    if !dir.join("ca.key").exists() {
        let what = format!("{} holds no authority", dir.display());
        let hint = "make one with `merganser cert ca CLUSTER`, or name its directory with --dir";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::open(dir)
}

fn file_name(name: &str) -> Result<&str> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
        let what = format!("{name:?} cannot be the name of a directory");
        return Err(Failure::usage(what, "choose a name without `/` that begins with no dot").into());
    }
    Ok(name)
}
