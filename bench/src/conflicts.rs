//! Compares the servers' CPU time for gets that resolve a conflict, and for puts that keep ancestors, with that
//! for plain ones.
//!
//! The view cache is off and resolutions are not written back, so every get of a conflict calls the plugin. The
//! cases alternate in short windows, so that background load on the machine affects them equally.

use crate::{cluster::Cluster, process, runner::Settings};
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use merganser_client::{Context, Keyspace, Quorum, proto as v1};
use serde_json::{Map, Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(1);
const IN_FLIGHT: usize = 64;
const KEYS_PER_CLIENT: usize = 8;
/// The size of a document's field in JSON.
const FIELD_BYTES: usize = 25;

#[derive(Clone, Copy, PartialEq)]
enum Request {
    Get,
    GetConflict,
    Put,
}

struct Case {
    name: &'static str,
    request: Request,
    policy: &'static str,
    ancestors: Option<u32>,
    merge: v1::Merge,
}

/// Each case is compared with the first that is a put if it is one, or a get.
const CASES: [Case; 7] = [
    Case {
        name: "get 100 B",
        request: Request::Get,
        policy: "siblings",
        ancestors: None,
        merge: v1::Merge::Read,
    },
    Case {
        name: "get of 2 siblings, resolver:lww",
        request: Request::GetConflict,
        policy: "resolver:lww",
        ancestors: None,
        merge: v1::Merge::Read,
    },
    Case {
        name: "get of 2 siblings, json-merge",
        request: Request::GetConflict,
        policy: "json-merge",
        ancestors: None,
        merge: v1::Merge::Read,
    },
    Case {
        name: "put 10 KB",
        request: Request::Put,
        policy: "siblings",
        ancestors: None,
        merge: v1::Merge::Read,
    },
    Case {
        name: "put with 16 ancestors",
        request: Request::Put,
        policy: "siblings",
        ancestors: Some(16),
        merge: v1::Merge::Read,
    },
    Case {
        name: "put validated by json-merge",
        request: Request::Put,
        policy: "json-merge",
        ancestors: None,
        merge: v1::Merge::Read,
    },
    Case {
        name: "the same with --merge write",
        request: Request::Put,
        policy: "json-merge",
        ancestors: None,
        merge: v1::Merge::Write,
    },
];

/// A client's copy of a stored JSON object.
struct Document {
    key: String,
    text: Vec<u8>,
    context: Context,
}

impl Document {
    async fn create(keyspace: &Keyspace, key: String, request: Request) -> Result<Document> {
        let fields = if request == Request::Put { 10_000 } else { 100 } / FIELD_BYTES;
        let field = |number| (format!("{number:03}"), json!(format!("{:016x}", rand::random::<u64>())));
        let text = Value::Object((0..fields).map(field).collect::<Map<_, _>>()).to_string().into_bytes();
        let context = keyspace.put_blind(&key, text.clone()).await?.context;
        let document = Document { key, text, context };
        if request == Request::GetConflict {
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
pub(crate) async fn run(binary: &Path, settings: &Settings, as_json: bool) -> Result<()> {
    let cluster =
        Cluster::start(binary, &settings.dir, json!({ "limits": { "view_cache_mb": 0 } }), false).await?;
    let mut rows = Vec::new();
    for cases in CASES.chunk_by(|one, next| (one.request == Request::Put) == (next.request == Request::Put)) {
        let mut loads = Vec::new();
        for (number, case) in cases.iter().enumerate() {
            loads.push((case, fill(&cluster, &format!("case-{}", rows.len() + number), case).await?, 0.0, 0));
        }
        for round in 0..settings.times.warm_up + settings.times.seconds {
            for (case, (keyspace, documents), cpu_us, count) in &mut loads {
                let before = process::usage(&cluster.pids())?;
                let requests = window(keyspace, documents, case.request).await?;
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
async fn fill(cluster: &Cluster, name: &str, case: &Case) -> Result<(Keyspace, Vec<Document>)> {
    let settings = v1::KeyspaceSettings {
        policy: case.policy.into(),
        ancestors: case.ancestors,
        merge: case.merge.into(),
        write_back_never: true,
        ..Default::default()
    };
    crate::cluster::create_named_keyspace(&cluster.client, name, settings).await?;
    let keyspace = cluster.client.keyspace(name).with_timeout(Duration::from_secs(30));
    let to_all = keyspace.with_write(Quorum::All);
    let mut documents = Vec::new();
    for number in 0..IN_FLIGHT * KEYS_PER_CLIENT {
        documents.push(Document::create(&to_all, format!("document-{number}"), case.request).await?);
    }
    Ok((keyspace, documents))
}

/// Sends requests for one window, and returns their number.
async fn window(keyspace: &Keyspace, documents: &mut [Document], request: Request) -> Result<usize> {
    let until = Instant::now() + WINDOW;
    let clients = documents.chunks_mut(KEYS_PER_CLIENT).map(async |documents| {
        let mut count = 0;
        while Instant::now() < until {
            documents[count % KEYS_PER_CLIENT].send(keyspace, request).await?;
            count += 1;
        }
        anyhow::Ok(count)
    });
    Ok(try_join_all(clients).await?.iter().sum())
}
