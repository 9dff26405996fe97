//! Tests that a node under a memory cap refuses requests beyond its limits, and keeps serving.

use crate::executable;
use bytes::Bytes;
use merganser_client::Client;
use merganser_examples::ensure_keyspace;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tonic::{client::Grpc, transport::Channel};

const MIB: usize = 1 << 20;
/// How much the node may allocate after it has started. Decoding the smallest batch below would take 690 MiB.
const HEADROOM_BYTES: usize = 256 * MIB;

/// A request whose first field is repeated. An empty entry takes two bytes, but hundreds once it is decoded.
#[derive(prost::Message)]
struct Entries {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    entries: Vec<Bytes>,
}

fn empty_entries(mebibytes: usize) -> Entries {
    Entries { entries: vec![Bytes::new(); mebibytes * MIB / 2] }
}

fn one_entry(mebibytes: usize) -> Entries {
    Entries { entries: vec![vec![0; mebibytes * MIB].into()] }
}

/// Limits the memory that a process can allocate in addition to what it has.
fn cap(pid: i32) {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
    let allocated_kib: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    let limit = Some(allocated_kib * 1024 + HEADROOM_BYTES as u64);
    prlimit(Pid::from_raw(pid), Resource::Data, Rlimit { current: limit, maximum: limit }).unwrap();
}

#[tokio::test]
async fn oversized_requests_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Command::new(executable());
    dev.args(["dev", "--json", "--insecure", "--nodes", "1", "--base-port", "0", "--dir"]).arg(dir.path());
    let mut dev = dev.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(dev.stdout.take().unwrap()).lines();
    let node = loop {
        let event: Value = serde_json::from_str(&events.next_line().await.unwrap().unwrap()).unwrap();
        if event["event"] == "ready" {
            break event["nodes"][0].clone();
        }
    };
    let address = node["client"].as_str().unwrap();
    let client = Client::builder().connect([address]).await.unwrap();
    ensure_keyspace(&client.admin(), "kept", "lww").await.unwrap();
    cap(node["pid"].as_i64().unwrap() as i32);

    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    let mut grpc = Grpc::new(channel);
    for (method, request, expected) in [
        ("BatchWrite", empty_entries(4), "invalid_argument"),
        ("BatchWrite", empty_entries(16), "invalid_argument"),
        ("BatchGet", empty_entries(2), "invalid_argument"),
        ("BatchWrite", one_entry(65), "too_large"),
        ("BatchGet", one_entry(65), "too_large"),
        ("Put", one_entry(3), "too_large"),
    ] {
        grpc.ready().await.unwrap();
        let path = format!("/merganser.v1.Kv/{method}").parse().unwrap();
        let codec = tonic_prost::ProstCodec::<Entries, ()>::default();
        let status = grpc.unary(tonic::Request::new(request), path, codec).await.unwrap_err();
        let problem = status.metadata().get("merganser-problem").map(|name| name.to_str().unwrap());
        assert_eq!(problem, Some(expected), "{method}: {status}");
    }

    client.keyspace("kept").put_blind("key", vec![7; MIB]).await.unwrap();
    dev.stdin.as_mut().unwrap().write_all(b"quit\n").await.unwrap();
    assert!(dev.wait().await.unwrap().success());
}
