//! Tests that a node under a memory cap refuses requests beyond its limits, and keeps serving.

use crate::executable;
use bytes::{Buf, BufMut};
use merganser_client::Client;
use merganser_examples::ensure_keyspace;
use prost::encoding::{self, DecodeContext, WireType};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tonic::{client::Grpc, transport::Channel};

const MIB: usize = 1 << 20;
/// How much the node may allocate after it has started. Decoding the smallest batch below would take 690 MiB.
const HEADROOM_BYTES: usize = 256 * MIB;

/// A request that is encoded already. Encoding millions of entries during the call would stall its connection.
struct Encoded(Vec<u8>);

impl prost::Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        encoding::skip_field(wire_type, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Repeats a request's first field. An empty entry takes two bytes, but hundreds once it is decoded.
fn empty_entries(mebibytes: usize) -> Encoded {
    Encoded(one_entry(0).0.repeat(mebibytes * MIB / 2))
}

fn one_entry(mebibytes: usize) -> Encoded {
    let mut encoded = Vec::new();
    encoding::bytes::encode(1, &vec![0_u8; mebibytes * MIB], &mut encoded);
    Encoded(encoded)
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
        let codec = tonic_prost::ProstCodec::<Encoded, ()>::default();
        let status = grpc.unary(tonic::Request::new(request), path, codec).await.unwrap_err();
        let problem = status.metadata().get("merganser-problem").map(|name| name.to_str().unwrap());
        assert_eq!(problem, Some(expected), "{method}: {status}");
    }

    client.keyspace("kept").put_blind("key", vec![7; MIB]).await.unwrap();
    dev.stdin.as_mut().unwrap().write_all(b"quit\n").await.unwrap();
    assert!(dev.wait().await.unwrap().success());
}
