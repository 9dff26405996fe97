//! From the global arguments to a client.
//!
//! In: addresses, time limit. Out: a connected client, and a place to run futures. Absent:
//! commands.

use crate::args::{Global, Read, Write};
use crate::failure::Failure;
use anyhow::Result;
use merganser_client::{Builder, Client, Keyspace, Tls, Token};
use std::{io::Write as _, net::SocketAddr, path::Path};
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// Runs a command's future on this thread. What the client warns of, such as a node that cannot be reached, goes to stderr.
pub(crate) fn block_on<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let lines = lines.without_time().with_target(false).with_level(false);
    let warnings = Targets::new().with_target("merganser_client", LevelFilter::WARN);
    let _told = tracing_subscriber::registry().with(lines.with_filter(warnings)).set_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(command);
    // A thread may be waiting for standard input, which nothing can call back.
    runtime.shutdown_background();
    done
}

/// Where `merganser dev` puts what its clients need, if it is not told another directory.
const OF_DEV: &str = "merganser-data/client";
/// The span in which a command runs, as tools hand it on.
const TRACEPARENT: &str = "TRACEPARENT";
/// For --tls.
const PLAINTEXT: &str = "none";

impl Global {
    /// A client with what every command says.
    pub(crate) async fn connect(&self) -> Result<Client> {
        Ok(self.traced(self.builder()?.connect(self.addresses.iter()).await?))
    }

    /// The client within the trace that --trace or the environment asks for.
    pub(crate) fn traced(&self, client: Client) -> Client {
        let outer = std::env::var(TRACEPARENT).ok();
        match self.trace.then(|| traceparent(outer.as_deref())).or(outer) {
            Some(traceparent) => client.within_trace(&traceparent),
            None => client,
        }
    }

    pub(crate) fn builder(&self) -> Result<Builder> {
        if self.addresses.iter().any(String::is_empty) {
            let hint = "set it to HOST:PORT of one node or several, separated by commas, or unset it";
            return Err(Failure::usage("MERGANSER_NODE has an empty address", hint).into());
        }
        let mut builder = Client::builder();
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }
        if let Some(tls) = self.tls()? {
            builder = builder.tls(tls);
        }
        let token = match &self.token_file {
            Some(file) => Some(Token::read(file)?),
            None => token_of_environment()?,
        };
        if let Some(token) = token {
            builder = builder.token(token);
        }
        Ok(builder)
    }

    pub(crate) fn tls(&self) -> Result<Option<Tls>> {
        let are_local = self.addresses.iter().all(|address| is_local(address));
        let dir = match &self.tls {
            Some(given) if given == Path::new(PLAINTEXT) => return Ok(None),
            Some(given) if given.as_os_str().eq_ignore_ascii_case(PLAINTEXT) && !given.is_dir() => {
                return Ok(None);
            }
            Some(given) if given.as_os_str().is_empty() => {
                let hint = "set it to a directory of certificates, or to `none` for plaintext, or unset it";
                return Err(Failure::usage("MERGANSER_TLS is empty", hint).into());
            }
            Some(given) => given,
            None if Path::new(OF_DEV).is_dir() && are_local => Path::new(OF_DEV),
            None => return Ok(None),
        };
        Ok(Some(Tls::read(dir)?))
    }

    /// Admin calls to the nodes that the user names, first one first, and to no others, with the time that the user gives them:
    /// an operator asks the node that is in trouble, and is answered by that node.
    pub(crate) async fn admin(&self) -> Result<merganser_client::Admin> {
        let client = self.builder()?.follow_topology(false).connect(self.addresses.iter()).await?;
        let admin = client.admin();
        Ok(match self.timeout {
            Some(timeout) => admin.with_timeout(timeout),
            None => admin,
        })
    }
}

/// Whether the address is on this machine, without asking a resolver.
fn is_local(address: &str) -> bool {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
        || address.rsplit_once(':').is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost"))
}

/// An empty variable is a common way to send no token, and also what a failed `$(cat FILE)` leaves: the user is told, once.
fn token_of_environment() -> Result<Option<Token>> {
    static WARNED: std::sync::Once = std::sync::Once::new();
    if std::env::var_os("MERGANSER_TOKEN").is_some_and(|token| token.is_empty()) {
        WARNED.call_once(|| {
            // Whoever closed stderr does not want to know.
            let _ =
                writeln!(std::io::stderr().lock(), "warning: MERGANSER_TOKEN is empty, so no token is sent");
        });
    }
    Ok(Token::from_env()?)
}

/// A span that is recorded, below the outer one or in a trace of its own, which is told.
fn traceparent(outer: Option<&str>) -> String {
    let own = format!("{:032x}", rand::random::<u128>().max(1));
    let trace = outer.and_then(|outer| outer.split('-').nth(1)).unwrap_or(&own);
    // Whoever closed stderr does not want to know.
    let _ = writeln!(std::io::stderr().lock(), "trace {trace}");
    let span = match outer.and_then(|outer| outer.split('-').nth(2)) {
        Some(span) => span.to_owned(),
        None => format!("{:016x}", rand::random::<u64>().max(1)),
    };
    format!("00-{trace}-{span}-01")
}

/// The keyspace with the quorums that the user asks for.
pub(crate) fn reader(client: &Client, name: &str, read: &Read) -> Keyspace {
    let keys = client.keyspace(name).with_read(read.quorum.unwrap_or_default());
    keys.with_strictness(read.stand_ins.strictness())
}

/// As [`reader`], for writes.
pub(crate) fn writer(client: &Client, name: &str, write: &Write) -> Keyspace {
    let keys = client.keyspace(name).with_write(write.quorum.unwrap_or_default());
    keys.with_strictness(write.stand_ins.strictness())
}
