//! The rate limit of the manual, through several nodes with the real counter.

use crate::cluster::Cluster;
use merganser_proto::v1::quorum::{Kind, Level};
use merganser_proto::v1::{ApplyRequest, QueryAnswer, Quorum, ScanRequest, scan_item, sibling};

const LIMIT: u64 = 5;
const HOUR_MS: u64 = 3_600_000;

/// Counts a request through a node. Returns the total of its window, and when that ends.
async fn count(cluster: &Cluster, node: usize, user: &'static str, window_ms: u64) -> (u64, u64) {
    let request = ApplyRequest {
        keyspace: "k".into(),
        key: user.into(),
        op: "+1".into(),
        ttl_ms: Some(window_ms),
        query: Some("".into()),
        // The totals then do not depend on whether a busy machine makes the coordinator change.
        write: Some(Quorum { kind: Some(Kind::Level(Level::All.into())), ..Default::default() }),
        ..Default::default()
    };
    let reply = cluster.kv(node).await.apply(request).await.unwrap().into_inner();
    let QueryAnswer { result, expires_at_ms, .. } = reply.answer.unwrap();
    (str::from_utf8(&result).unwrap().parse().unwrap(), expires_at_ms)
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn a_rate_limit_holds_through_all_nodes() {
    let cluster = Cluster::start(3);
    cluster.formed().await;
    cluster.keyspace("k", "lattice:pn-counter", 3).await;
    let mut allowed = Vec::new();
    for request in 0..9 {
        allowed.push(count(&cluster, request % 3, "ada", HOUR_MS).await.0 <= LIMIT);
    }
    assert_eq!(allowed, [true, true, true, true, true, false, false, false, false]);

    let scan = ScanRequest { keyspace: "k".into(), query: Some("".into()), ..Default::default() };
    let items = cluster.kv(1).await.scan(scan).await.unwrap().into_inner().items;
    let Some(scan_item::Outcome::Reply(reply)) = &items[0].outcome else { panic!("{items:?}") };
    assert_eq!(reply.siblings[0].content, Some(sibling::Content::Value("9".into())));

    // Within a window the total rises by one, and each new window starts at one.
    let (mut last, mut windows) = ((0, 0), 0);
    for node in (0..3).cycle() {
        let (total, ends_ms) = count(&cluster, node, "ben", 50).await;
        assert_eq!(total, if ends_ms == last.1 { last.0 + 1 } else { 1 });
        windows += u32::from(ends_ms != last.1);
        last = (total, ends_ms);
        if windows == 4 {
            break;
        }
    }
}
