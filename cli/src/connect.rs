//! Builds a client from the global options, and runs the futures of commands.

use crate::args::{Global, Read, Write};
use crate::failure::Failure;
use crate::output::Output;
use anyhow::Result;
use futures::future::join_all;
use merganser_client::{Builder, Client, Keyspace, Tls, Token};
use std::{
    io::Write as _,
    path::{Path, PathBuf},
};
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// Runs a command's future on this thread. The client's warnings, such as about an unreachable node, go to
/// stderr.
pub(crate) fn block_on<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let lines = lines.without_time().with_target(false).with_level(false);
    let warnings = Targets::new().with_target("merganser_client", LevelFilter::WARN);
    let _log_guard = tracing_subscriber::registry().with(lines.with_filter(warnings)).set_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(command);
    // A thread may be blocked reading standard input, and that read cannot be cancelled.
    runtime.shutdown_background();
    done
}

/// The environment variable in which tools pass the parent span of a command.
const TRACEPARENT: &str = "TRACEPARENT";
/// The value of --tls that selects plaintext.
const PLAINTEXT: &str = "none";

impl Global {
    /// Connects a client that is configured by the global options.
    pub(crate) async fn connect(&self) -> Result<Client> {
        Ok(self.traced(self.builder()?.connect(self.addresses.iter()).await?))
    }

    /// Connects a client to each datacenter, the local one first, because a topology describes only one. Warns
    /// of those that do not respond, and also returns their names.
    pub(crate) async fn connect_to_each_datacenter(
        &self,
        output: Output,
    ) -> Result<(Vec<Client>, Vec<String>)> {
        let first = self.connect().await?;
        let topology = first.topology();
        let builder = self.builder()?;
        let others = topology.other_datacenters().map(|(name, addresses)| {
            let builder = builder.clone().local_datacenter(name);
            async move { (name, builder.connect(addresses.iter().map(|it| &**it)).await) }
        });
        let (mut clients, mut away) = (vec![first], Vec::new());
        for (name, connected) in join_all(others).await {
            match connected {
                Ok(client) => clients.push(client),
                Err(error) => {
                    output.warn(format_args!("warning: datacenter {name} is left out: {}", error.what()));
                    away.push(name.to_owned());
                }
            }
        }
        Ok((clients, away))
    }

    /// Attaches the client to the trace that --trace or TRACEPARENT requests, if any.
    pub(crate) fn traced(&self, client: Client) -> Client {
        let outer = std::env::var(TRACEPARENT).ok();
        match self.trace.then(|| traceparent(outer.as_deref())).or(outer) {
            Some(traceparent) => client.within_trace(&traceparent),
            None => client,
        }
    }

    pub(crate) fn builder(&self) -> Result<Builder> {
        if self.addresses.iter().any(String::is_empty) {
            let hint = "set it to HOST:PORT of one or more nodes, separated by commas, or unset it";
            return Err(Failure::usage("MERGANSER_NODE has an empty address", hint).into());
        }
        // Each command limits its own concurrency, some by a flag.
        let mut builder = Client::builder().in_flight_max(usize::MAX);
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }
        if let Some(timeout) = self.attempt_timeout {
            builder = builder.attempt_timeout(timeout);
        }
        if let Some(datacenter) = self.datacenter {
            builder = builder.local_datacenter(datacenter.as_str());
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
        Ok(self.tls_dir()?.map(Tls::read).transpose()?)
    }

    /// Returns the directory of the client certificates, or `None` for plaintext.
    pub(crate) fn tls_dir(&self) -> Result<Option<PathBuf>> {
        let dir = match &self.tls {
            Some(given) if given == Path::new(PLAINTEXT) => return Ok(None),
            Some(given) if given.as_os_str().eq_ignore_ascii_case(PLAINTEXT) && !given.is_dir() => {
                return Ok(None);
            }
            Some(given) if given.as_os_str().is_empty() => {
                let hint = "set it to a directory of certificates, or to `none` for plaintext, or unset it";
                return Err(Failure::usage("MERGANSER_TLS is empty", hint).into());
            }
            Some(given) => Some(given.clone()),
            None => crate::local_certificates::find(&self.addresses),
        };
        Ok(dir)
    }

    /// Returns a client that contacts only the nodes given by --node, in order. An operator who queries a troubled
    /// node thus gets the response of that node. With --datacenter, it contacts the nodes there instead.
    pub(crate) async fn connect_to_given(&self) -> Result<Client> {
        Ok(self.builder()?.follow_topology(false).connect(self.addresses.iter()).await?)
    }

    /// Returns an admin client for the nodes given by --node, with the timeout given by --timeout.
    pub(crate) async fn admin(&self) -> Result<merganser_client::Admin> {
        let admin = Global { datacenter: None, ..self.clone() }.connect_to_given().await?.admin();
        Ok(match self.timeout {
            Some(timeout) => admin.with_timeout(timeout),
            None => admin,
        })
    }
}

/// Reads the access token from `MERGANSER_TOKEN`, and warns once if the variable is empty. An empty variable
/// is a common way to send no token, but also the result of a failed `$(cat FILE)`.
fn token_of_environment() -> Result<Option<Token>> {
    static WARNED: std::sync::Once = std::sync::Once::new();
    if std::env::var_os("MERGANSER_TOKEN").is_some_and(|token| token.is_empty()) {
        WARNED.call_once(|| {
            // Ignore the error if stderr is closed.
            let _ =
                writeln!(std::io::stderr().lock(), "warning: MERGANSER_TOKEN is empty, so no token is sent");
        });
    }
    Ok(Token::from_env()?)
}

/// Returns a sampled `traceparent` value in the trace of `outer`, or in a new trace, and prints the trace id
/// on stderr.
fn traceparent(outer: Option<&str>) -> String {
    let own = format!("{:032x}", rand::random::<u128>().max(1));
    let trace = outer.and_then(|outer| outer.split('-').nth(1)).unwrap_or(&own);
    // Ignore the error if stderr is closed.
    let _ = writeln!(std::io::stderr().lock(), "trace {trace}");
    let span = match outer.and_then(|outer| outer.split('-').nth(2)) {
        Some(span) => span.to_owned(),
        None => format!("{:016x}", rand::random::<u64>().max(1)),
    };
    format!("00-{trace}-{span}-01")
}

/// Returns a handle to the keyspace with the read quorum from the command line.
pub(crate) fn reader(client: &Client, name: &str, read: &Read) -> Keyspace {
    let keys = client.keyspace(name).with_read_level(read.quorum.unwrap_or_default());
    keys.with_strictness(read.stand_ins.strictness())
}

/// Returns a handle to the keyspace with the write quorum from the command line.
pub(crate) fn writer(client: &Client, name: &str, write: &Write) -> Keyspace {
    let keys = client.keyspace(name).with_write_level(write.quorum.unwrap_or_default());
    keys.with_strictness(write.stand_ins.strictness())
}
