//! Starts this build on clusters that cannot roll to it: with a member dead, with crashes, and beside the earlier release.

use crate::data::DATA;
use crate::fixture::{Cluster, files};
use crate::release::Release;
use merganser_proto::internal::v1::{Frame, Hello, frame};
use prost::Message as _;
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

/// Keys that a and b both hold in every fixture.
const ON_TWO_NODES: [&str; 9] = [
    "plain one",
    "plain conflict",
    "plain deleted",
    "latest one",
    "carts ada",
    "registers one",
    "maps one",
    "documents one",
    "edits one",
];

fn earlier_releases() -> Vec<Release> {
    let mut releases = Release::all();
    releases.pop();
    releases
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn a_majority_migrates_despite_crashes() {
    for release in earlier_releases() {
        println!("release {}", release.name);
        let mut cluster = Cluster::unpack(&release.name, DATA);
        // The first crash comes after the node's own migration, and the second when the nodes have just met.
        for (nodes, event) in [(1, "booted"), (2, "link_up")] {
            (0..nodes).for_each(|node| cluster.start_node(node));
            cluster.wait_for_log(nodes - 1, event);
            cluster.kill();
        }
        (0..2).for_each(|node| cluster.start_node(node));
        cluster.wait_for(0, "cluster status", "the newest protocol", |status| {
            let own = &status["nodes"][0]["answer"];
            own["protocol"].is_u64() && own["protocol"] == own["protocol_newest"]
        });
        let mut answers = cluster.recorded_answers("answers");
        answers.retain(|(arguments, _)| ON_TWO_NODES.iter().any(|key| arguments.contains(key)));
        assert!(answers.len() > ON_TWO_NODES.len());
        for (arguments, answer) in answers {
            cluster.expect(1, &arguments.replace("--read ALL", "--read QUORUM"), &answer);
        }
        cluster.expect(1, "query counters visits", &json!({ "result": { "data": "900" } }));
        cluster.expect(1, "query sets one", &json!({ "result": { "data": r#"["milk","oats","rye"]"# } }));
        cluster.expect(1, "keyspace create new --policy atomic --if-absent", &json!({ "name": "new" }));

        cluster.start_node(2);
        cluster.expect_recorded_answers("answers", 50);
    }
}

/// Returns what a node of this release sends to a node that greets it.
fn answer_of(release: &str) -> Vec<u8> {
    let frame = match release {
        // An empty SETTINGS frame, because the peer port speaks HTTP/2.
        "0.1.0" => return vec![0, 0, 0, 4, 0, 0, 0, 0, 0],
        // A node of 0.1.4 on the same data accepts the hello.
        "0.1.3" => frame::Frame::Hello(Hello { protocol: 10, protocol_oldest: 8, ..Hello::default() }),
        _ => frame::Frame::Farewell("upgrade the older node".into()),
    };
    let bytes = Frame { frame: Some(frame) }.encode_to_vec();
    [&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat()
}

#[test]
fn a_roll_from_an_earlier_release_is_refused_and_changes_nothing() {
    for release in earlier_releases() {
        let cluster = Cluster::unpack(&release.name, DATA);
        let member = TcpListener::bind(("127.0.0.1", cluster.peer_port(2))).unwrap();
        let answer = answer_of(&release.name);
        let member = std::thread::spawn(move || {
            let (mut socket, _) = member.accept().unwrap();
            assert!(socket.read(&mut [0; 1024]).unwrap() > 0);
            socket.write_all(&answer).unwrap();
        });
        let dir = cluster.dir.path().join("a");
        let before = files(&dir);
        let output = cluster.serve(0).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(message.contains("node \"c\"") && message.contains("stop all nodes"), "{message}");
        assert!(files(&dir) == before, "a file of {} was changed", release.name);
        member.join().unwrap();
    }
}
