//! Tests that a node rejects bad chunks from an authenticated peer with a reason, keeps none of their data,
//! and continues to serve.

use crate::cluster::{Cluster, SECRET, metric, put};
use crate::links::{receive, send};
use bytes::Bytes;
use merganser_core::model::catalog::{KeyspaceEntry, Protocol};
use merganser_core::model::storage_key;
use merganser_core::model::version::{KeyState, Kind, codec};
use merganser_proto::internal::v1::{ChunkEnd, Hello, Proof, frame::Frame};
use prost::encoding::encode_varint;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::net::TcpStream;

/// Opens a chunk transfer connection to node 0, as a member that joined later.
async fn connect(cluster: &Cluster) -> TcpStream {
    let dial = async |layout| {
        let mut peer = TcpStream::connect(&cluster.members[0].peer_address).await.unwrap();
        let hello = Hello {
            chunk: true,
            members_changed_at: 1,
            protocol: Protocol::NEWEST.0,
            cluster: "test".into(),
            node: "later".into(),
            nonce: vec![7; 32].into(),
            layout,
            ..Hello::default()
        };
        send(&mut peer, Frame::Hello(hello)).await;
        let Frame::Hello(theirs) = receive(&mut peer).await else { panic!("a hello is answered") };
        (peer, theirs)
    };
    // A peer with a different layout receives the node's own layout.
    let (mut peer, theirs) = dial(dial(None).await.1.layout).await;
    let mut mac =
        blake3::Hasher::new_keyed(&blake3::derive_key("merganser 2026-11 peer link v1", SECRET.as_bytes()));
    for part in [&b"merganser.peer.proof.v1"[..], b"test", b"later", theirs.node.as_bytes(), &theirs.nonce] {
        mac.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    send(&mut peer, Frame::Proof(Proof { macs: vec![mac.finalize().as_bytes().to_vec().into()] })).await;
    assert!(matches!([receive(&mut peer).await, receive(&mut peer).await], [Frame::Proof(_), Frame::Go(_)]));
    peer
}

/// Encodes one record. `form` is twice the length of the value, plus one if `body` is compressed.
fn record(key: &str, form: u64, body: &[u8]) -> Bytes {
    let key = storage_key::object(KeyspaceEntry::id_of("k"), key.as_bytes());
    let (mut piece, head) = (Vec::new(), codec::record(&KeyState::empty(Kind::Causal)).head);
    for part in [key, head] {
        encode_varint(part.len() as u64, &mut piece);
        piece.extend(part);
    }
    [form, body.len() as u64].into_iter().for_each(|number| encode_varint(number, &mut piece));
    piece.extend(body);
    piece.into()
}

fn tables(cluster: &Cluster) -> BTreeSet<PathBuf> {
    let files = cluster.config(0).storage.dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|kind| kind == "sst")).collect()
}

#[tokio::test]
async fn a_bad_chunk_is_refused_with_the_reason_and_leaves_no_file() {
    let cluster = Cluster::start(1);
    cluster.formed().await;
    cluster.keyspace("k", "siblings", 1).await;
    let good = record("a", 0, b"");
    let piece = || Frame::Piece(good.clone());
    let end = |of: &[u8]| {
        Frame::ChunkEnd(ChunkEnd { placed: u64::MAX, digest: blake3::hash(of).as_bytes().to_vec().into() })
    };
    let rows = [
        (vec![Frame::Piece(vec![0xff; 64].into())], "malformed record"),
        (vec![Frame::Piece(good.slice(..good.len() - 1))], "malformed record"),
        (vec![Frame::Piece(record("a", 1 << 40 | 1, b"bomb"))], "malformed record"),
        (vec![Frame::Piece(record("a", 100 << 1 | 1, b"no zstd"))], "failed to decompress"),
        (vec![piece(), piece()], "out of order"),
        (vec![Frame::Piece(Bytes::new())], "unexpected frame during a chunk transfer"),
        (vec![piece(), Frame::Taken(true)], "unexpected frame during a chunk transfer"),
        (vec![piece(), Frame::ChunkEnd(ChunkEnd::default())], "does not match its digest"),
        (vec![piece(), end(b"other")], "does not match its digest"),
        (vec![piece(), end(&good)], "no connection to this process"),
        (vec![end(b"")], "no connection to this process"),
    ];
    let before = tables(&cluster);
    for (frames, expected) in rows {
        let mut peer = connect(&cluster).await;
        assert_ne!(tables(&cluster), before, "the chunk is staged in this directory");
        for frame in frames {
            send(&mut peer, frame).await;
        }
        let answer = receive(&mut peer).await;
        assert!(
            matches!(&answer, Frame::Farewell(reason) if reason.contains(expected)),
            "{answer:?} is not {expected:?}"
        );
        assert_eq!(tables(&cluster), before, "{expected}");
    }
    // A sender that disconnects releases its import slot, of which there are two.
    for _ in 0..5 {
        send(&mut connect(&cluster).await, piece()).await;
    }
    assert_eq!(metric(&cluster.status(0).await, "chunks_imported"), 0.0);
    cluster.kv(0).await.put(put(b"a", "1")).await.unwrap();
}
