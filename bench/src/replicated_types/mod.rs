//! Measures what edits and queries of large values cost, with one or two `merganser` programs.
//!
//! Each program runs a cluster of its own, and they take turns in each case, so that both meet the same machine.

mod editor;
mod edits;

use crate::cluster::{COMPILE_TIMEOUT, Cluster, NODES};
use crate::runner::{Settings, is_selected, wait_until_idle};
use crate::wan::Wan;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use merganser_client::{Error, Keyspace, proto as v1};
use merganser_load::keyspace::create_named_keyspace;
use merganser_load::metrics::or_dash;
use merganser_load::process;
use merganser_proto::v1::kv_client::KvClient;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SETS: &str = "sets";
const DOCUMENTS: &str = "documents";
const ELEMENTS: usize = 10_000;
/// An operation has at most 64 KiB.
const ELEMENTS_PER_OPERATION: usize = 1_000;
const WRITERS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(60);
const WAN_ROUND_TRIP: Duration = Duration::from_millis(80);
/// How long the nodes get to finish the replication of the last requests, which is part of their cost.
const SETTLING: Duration = Duration::from_millis(200);
/// A text of 40,000 keystrokes, each of which is a change.
const DOCUMENT: &[u8] = include_bytes!("../../../plugins/automerge/tests/data/typed-40000.automerge");

/// Options of the benchmark of replicated types.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReplicatedTypes {
    /// The `merganser` program to compare with.
    #[arg(long, value_name = "PROGRAM")]
    before: Option<PathBuf>,
    /// The `merganser` program to measure [default: the one beside this program].
    #[arg(long, value_name = "PROGRAM")]
    after: Option<PathBuf>,
    /// A saved Automerge document that both programs accept [default: a text of 40,000 keystrokes].
    #[arg(long, value_name = "FILE")]
    document: Option<PathBuf>,
    /// Run only the cases whose name contains this text, such as `Edit` or `Yjs`. May be repeated.
    #[arg(long, value_name = "TEXT")]
    case: Vec<String>,
    /// Over how many edits of each large value the bytes are counted.
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=4_000))]
    edits: u32,
    /// Add a second datacenter, 80 ms away, and watch from there.
    #[arg(long)]
    wan: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Case {
    Has,
    Writers,
    Heads,
}

impl Case {
    fn name(self) -> &'static str {
        match self {
            Case::Has => "`has` on 10,000 UUIDs",
            Case::Writers => "Add, twelve writers through three nodes",
            Case::Heads => "`?heads` of an unchanged document",
        }
    }
}

/// The cluster of one program.
struct Subject {
    cluster: Cluster,
    /// Counts the bytes within the datacenters, and adds no delay.
    lan: Wan,
    wan: Wan,
    sets: Keyspace,
    documents: Keyspace,
    document: Vec<u8>,
    elements: Vec<String>,
    /// The random part of this client's request ids, and the number of requests that had one.
    session: u64,
    sent: std::cell::Cell<u64>,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(options: &ReplicatedTypes, settings: &Settings, as_json: bool) -> Result<()> {
    let document = match &options.document {
        Some(file) => std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?,
        None => DOCUMENT.to_vec(),
    };
    let after = options.after.clone().map_or_else(crate::cluster::binary, Ok)?;
    let mut kinds = editor::KINDS.to_vec();
    kinds.retain(|kind| is_selected(kind.name(), &options.case));
    let mut cases = vec![Case::Has, Case::Writers, Case::Heads];
    cases.retain(|case| is_selected(case.name(), &options.case));
    ensure!(kinds.len() + cases.len() > 0, "no case matches the filters");
    let before = match &options.before {
        Some(program) => Some(Subject::start(program, settings, &document, options.wan).await?),
        None => None,
    };
    let after = Subject::start(&after, settings, &document, options.wan).await?;

    let mut rows = Vec::new();
    if !as_json && !kinds.is_empty() {
        println!("{}", edits::HEADER);
    }
    for kind in kinds {
        let measured =
            edits::compare(kind, before.as_ref(), &after, options.edits).await.context(kind.name())?;
        rows.push(json!(measured));
        if !as_json {
            print!("{}", measured.rows());
        }
    }
    if !as_json && !cases.is_empty() {
        println!("\n| Server CPU for one request | Before, µs | After, µs | Ratio |\n|---|--:|--:|--:|");
    }
    for case in cases {
        let before_us = match &before {
            Some(before) => Some(before.measure(case, settings).await?),
            None => None,
        };
        let after_us = after.measure(case, settings).await?;
        let (name, ratio) = (case.name(), before_us.map(|before_us| after_us / before_us));
        rows.push(json!({ "case": name, "before_us": before_us, "after_us": after_us, "ratio": ratio }));
        if !as_json {
            println!("| {name} | {} | {after_us:.0} | {} |", or_dash(before_us, 0), or_dash(ratio, 3));
        }
    }
    if as_json {
        println!("{:#}", json!(rows));
    }
    Ok(())
}

fn is_permanent(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref::<Error>(), Some(Error::NotFound { .. } | Error::InvalidArgument { .. }))
}

fn random_uuid() -> String {
    let hex = format!("{:032x}", rand::random::<u128>());
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

impl Subject {
    async fn start(binary: &Path, settings: &Settings, document: &[u8], has_wan: bool) -> Result<Subject> {
        let (lan, wan) = (Wan::new(Duration::ZERO)?, Wan::new(WAN_ROUND_TRIP)?);
        let cluster = Cluster::start_across(
            binary,
            &settings.dir,
            json!({}),
            false,
            Some(&lan),
            has_wan.then_some(&wan),
        )
        .await?;
        let [sets, documents] =
            [SETS, DOCUMENTS].map(|name| cluster.client.keyspace(name).with_timeout(TIMEOUT));
        let elements = (0..ELEMENTS).map(|_| random_uuid()).collect();
        Ok(Subject {
            cluster,
            lan,
            wan,
            sets,
            documents,
            document: document.to_vec(),
            elements,
            session: rand::random(),
            sent: 0.into(),
        })
    }

    /// Creates a keyspace unless it exists, and waits until all nodes have compiled its plugin.
    async fn create(&self, name: &str, policy: &str) -> Result<()> {
        let settings = v1::KeyspaceSettings { policy: policy.into(), ..Default::default() };
        let until = Instant::now() + COMPILE_TIMEOUT;
        loop {
            match create_named_keyspace(&self.cluster.client, name, settings.clone()).await {
                // An earlier program may not know the policy.
                Err(error) if Instant::now() > until || is_permanent(&error) => return Err(error),
                Err(error) => eprintln!("waiting: {error:#}"),
                Ok(_) => return Ok(()),
            }
            tokio::time::sleep(SETTLING).await;
        }
    }

    /// Returns the servers' CPU time for one request, in microseconds. The case's name is its key.
    async fn measure(&self, case: Case, settings: &Settings) -> Result<f64> {
        if case == Case::Heads {
            self.create(DOCUMENTS, "lattice:automerge").await?;
            let put = self.documents.put_blind(case.name(), self.document.clone());
            put.await.context("failed to put the document")?;
            // A slow validation goes on after the put, and until then queries fail.
            let until = Instant::now() + COMPILE_TIMEOUT;
            while let Err(error) = self.documents.query(case.name(), "?heads").await {
                ensure!(Instant::now() < until, "the document cannot be queried: {error}");
                tokio::time::sleep(SETTLING).await;
            }
        } else {
            self.create(SETS, "lattice:or-set").await?;
            for elements in self.elements.chunks(ELEMENTS_PER_OPERATION) {
                self.sets.apply(case.name(), json!({ "add": elements }).to_string()).await?;
            }
        }
        self.send(case, settings.times.warm_up).await?;
        wait_until_idle(&self.cluster.pids()).await?;
        let before = process::usage(&self.cluster.pids())?;
        let requests = self.send(case, settings.times.seconds).await?;
        let cpu_us = process::usage(&self.cluster.pids())?.since(&before).cpu_us;
        if case != Case::Heads {
            let count = self.sets.query(case.name(), "count").await?.result;
            ensure!(count == ELEMENTS.to_string(), "the set has {count:?} elements");
        }
        Ok(cpu_us / requests as f64)
    }

    /// Sends requests for this time, but at least one, and returns their number.
    async fn send(&self, case: Case, seconds: u64) -> Result<u64> {
        let until = Instant::now() + Duration::from_secs(seconds);
        let addresses = self.cluster.addresses();
        let clients = (0..if case == Case::Writers { WRITERS } else { 1 }).map(async |number| {
            // The client library would send all writes of a key to one node.
            let mut node = KvClient::connect(format!("http://{}", addresses[number % NODES])).await?;
            let mut requests = 0;
            while requests == 0 || Instant::now() < until {
                // Adding an element again replaces its dot, so that both programs' sets keep their size.
                let element = &self.elements[rand::random_range(..ELEMENTS)];
                let add = json!({ "add": element }).to_string();
                match case {
                    Case::Has => {
                        let answer = self.sets.query(case.name(), format!("has/{element}")).await?;
                        ensure!(answer.result == "true", "the set lacks {element}");
                    }
                    Case::Writers => drop(node.apply(self.application(case, add)).await?),
                    Case::Heads => {
                        let answer = self.documents.query(case.name(), "?heads").await?;
                        ensure!(!answer.result.is_empty(), "the document is gone");
                    }
                }
                requests += 1;
            }
            anyhow::Ok(requests)
        });
        let requests = try_join_all(clients).await?.iter().sum();
        tokio::time::sleep(SETTLING).await;
        Ok(requests)
    }

    fn application(&self, case: Case, op: String) -> v1::ApplyRequest {
        self.sent.set(self.sent.get() + 1);
        v1::ApplyRequest {
            keyspace: SETS.into(),
            key: Bytes::from_static(case.name().as_bytes()),
            op: op.into(),
            request_id: [self.session.to_be_bytes(), self.sent.get().to_be_bytes()].concat().into(),
            timeout_ms: TIMEOUT.as_millis() as u32,
            ..Default::default()
        }
    }
}
