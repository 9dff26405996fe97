//! Compares the servers' CPU time for gets that resolve a conflict, and for puts that keep ancestors, with that
//! for plain ones.
//!
//! The view cache is off and resolutions are not written back, so every get of a conflict calls the plugin. The
//! cases alternate in short windows, so that background load on the machine affects them equally.

use crate::{
    cluster::Cluster,
    runner::{Settings, is_selected, wait_until_idle},
};
use anyhow::{Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use merganser_client::{Context, Keyspace, Quorum, proto as v1};
use merganser_load::{keyspace::create_named_keyspace, process};
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(1);
const IN_FLIGHT: usize = 64;
/// A writer has only one key, because its earlier edits take long.
const KEYS_PER_READER: usize = 8;
/// The size of a document's field in JSON.
const FIELD_BYTES: usize = 25;

/// Options of the benchmark of merging gets and document puts.
#[derive(Clone, Debug, Args)]
pub(crate) struct Conflicts {
    /// The `merganser` program to measure [default: the one beside this program].
    #[arg(long, value_name = "PROGRAM")]
    server: Option<PathBuf>,
    /// How often each key is edited before its puts are measured.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    earlier_edits: u32,
    /// Run only the cases whose name contains this text, each beside its plain request. May be repeated.
    #[arg(long, value_name = "TEXT")]
    case: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Request {
    Get,
    GetConflict,
    Put,
}

struct Case {
    name: &'static str,
    request: Request,
    value_bytes: usize,
    policy: &'static str,
    ancestors: Option<u32>,
    merge: v1::Merge,
}

const GET: Case = Case {
    name: "get 100 B",
    request: Request::Get,
    value_bytes: 100,
    policy: "siblings",
    ancestors: None,
    merge: v1::Merge::Read,
};
const SMALL_PUT: Case = Case { name: "put 1 KiB", request: Request::Put, value_bytes: 1 << 10, ..GET };
const LARGE_PUT: Case = Case { name: "put 10 KiB", value_bytes: 10 << 10, ..SMALL_PUT };

/// Each case is compared with the first of its size.
const CASES: [Case; 10] = [
    GET,
    Case {
        name: "get of 2 siblings, resolver:lww",
        request: Request::GetConflict,
        policy: "resolver:lww",
        ..GET
    },
    Case {
        name: "get of 2 siblings, json-merge",
        request: Request::GetConflict,
        policy: "json-merge",
        ..GET
    },
    SMALL_PUT,
    Case { name: "put 1 KiB, resolver:lww", policy: "resolver:lww", ..SMALL_PUT },
    Case { name: "put 1 KiB, json-merge", policy: "json-merge", merge: v1::Merge::Write, ..SMALL_PUT },
    LARGE_PUT,
    Case { name: "put 10 KiB, 16 ancestors", ancestors: Some(16), ..LARGE_PUT },
    Case { name: "put 10 KiB, --merge read", policy: "json-merge", ..LARGE_PUT },
    Case { name: "put 10 KiB, json-merge", policy: "json-merge", merge: v1::Merge::Write, ..LARGE_PUT },
];

/// A client's copy of a stored JSON object.
struct Document {
    key: String,
    text: Vec<u8>,
    context: Context,
}

impl Document {
    async fn create(keyspace: &Keyspace, key: String, case: &Case) -> Result<Document> {
        let fields = case.value_bytes / FIELD_BYTES;
        let field = |number| (format!("{number:03}"), json!(format!("{:016x}", rand::random::<u64>())));
        let text = Value::Object((0..fields).map(field).collect::<Map<_, _>>()).to_string().into_bytes();
        let context = keyspace.put_blind(&key, text.clone()).await?.context;
        let document = Document { key, text, context };
        if case.request == Request::GetConflict {
            for field in 0..2 {
                keyspace.put(&document.key, document.edited(field), &document.context).await?;
            }
        }
        Ok(document)
    }

    /// Returns the text with a new value in one field.
    fn edited(&self, field: usize) -> Vec<u8> {
        let mut text = self.text.clone();
        let at = field * FIELD_BYTES + r#"{"000":""#.len();
        text[at..at + 16].copy_from_slice(format!("{:016x}", rand::random::<u64>()).as_bytes());
        text
    }

    async fn send(&mut self, keyspace: &Keyspace, request: Request) -> Result<()> {
        if request == Request::Put {
            self.text = self.edited(rand::random_range(0..self.text.len() / FIELD_BYTES));
            self.context = keyspace.put(&self.key, self.text.clone(), &self.context).await?.context;
        } else {
            let entry = keyspace.get(&self.key).await?;
            let dots = entry.siblings().iter().map(|sibling| sibling.dots.len()).sum::<usize>();
            let expected = if request == Request::GetConflict { 2 } else { 1 };
            ensure!(entry.value()?.is_some() && dots == expected, "unexpected reply: {entry:?}");
        }
        Ok(())
    }
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(options: &Conflicts, settings: &Settings, as_json: bool) -> Result<()> {
    ensure!(CASES.iter().any(|case| is_selected(case.name, &options.case)), "no case matches the filters");
    let server = options.server.clone().map_or_else(crate::cluster::binary, Ok)?;
    let cluster =
        Cluster::start(&server, &settings.dir, json!({ "limits": { "view_cache_mb": 0 } }), false).await?;
    let mut rows = Vec::new();
    for group in CASES.chunk_by(|one, next| one.value_bytes == next.value_bytes) {
        if !group.iter().any(|case| is_selected(case.name, &options.case)) {
            continue;
        }
        let mut cases = vec![&group[0]];
        cases.extend(group[1..].iter().filter(|case| is_selected(case.name, &options.case)));
        let mut loads = Vec::new();
        for (number, &case) in cases.iter().enumerate() {
            eprintln!("{}: storing the keys", case.name);
            let name = format!("case-{}", rows.len() + number);
            loads.push((case, fill(&cluster, &name, case, options.earlier_edits).await?, 0.0, 0));
        }
        wait_until_idle(&cluster.pids()).await?;
        for round in 0..settings.times.warm_up + settings.times.seconds {
            for (case, (keyspace, documents), cpu_us, count) in &mut loads {
                let before = process::usage(&cluster.pids())?;
                let requests = window(keyspace, documents, case.request).await?;
                // Each case pays for the background work that it starts.
                wait_until_idle(&cluster.pids()).await?;
                if round >= settings.times.warm_up {
                    *cpu_us += process::usage(&cluster.pids())?.since(&before).cpu_us;
                    *count += requests;
                }
            }
        }
        let costs: Vec<f64> = loads.iter().map(|(_, _, cpu_us, count)| cpu_us / *count as f64).collect();
        rows.extend(cases.iter().zip(&costs).map(|(case, cost)| (case.name, *cost, cost / costs[0])));
    }
    if as_json {
        let rows =
            rows.iter().map(|(case, cost, ratio)| json!({ "case": case, "server_us": cost, "ratio": ratio }));
        println!("{:#}", json!({ "cases": rows.collect::<Vec<_>>() }));
    } else {
        rows.iter()
            .for_each(|(case, cost, ratio)| println!("{case:<32} {cost:>7.1} server µs {ratio:>5.2} times"));
    }
    Ok(())
}

/// Creates the keyspace of a case, and writes its documents to all replicas, so that no get needs a repair.
async fn fill(
    cluster: &Cluster,
    name: &str,
    case: &Case,
    earlier_edits: u32,
) -> Result<(Keyspace, Vec<Document>)> {
    let settings = v1::KeyspaceSettings {
        policy: case.policy.into(),
        ancestors: case.ancestors,
        merge: case.merge.into(),
        write_back_never: true,
        ..Default::default()
    };
    create_named_keyspace(&cluster.client, name, settings).await?;
    let keyspace = cluster.client.keyspace(name).with_timeout(Duration::from_secs(30));
    let to_all = keyspace.with_write(Quorum::All);
    let mut documents = Vec::new();
    let (keys, edits) = if case.request == Request::Put {
        (IN_FLIGHT, earlier_edits)
    } else {
        (IN_FLIGHT * KEYS_PER_READER, 0)
    };
    for number in 0..keys {
        documents.push(Document::create(&to_all, format!("document-{number}"), case).await?);
    }
    for _ in 0..edits {
        try_join_all(documents.iter_mut().map(|document| document.send(&keyspace, Request::Put))).await?;
    }
    Ok((keyspace, documents))
}

/// Sends requests for one window, and returns their number.
async fn window(keyspace: &Keyspace, documents: &mut [Document], request: Request) -> Result<usize> {
    let until = Instant::now() + WINDOW;
    let keys_per_client = documents.len() / IN_FLIGHT;
    let clients = documents.chunks_mut(keys_per_client).map(async |documents| {
        let mut count = 0;
        while Instant::now() < until {
            documents[count % keys_per_client].send(keyspace, request).await?;
            count += 1;
        }
        anyhow::Ok(count)
    });
    Ok(try_join_all(clients).await?.iter().sum())
}
