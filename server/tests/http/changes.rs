//! Tests of the change feed's long poll. The conformance suite covers its items, segments and cursors.

use super::client::{key, node};

const CHANGES: &str = "/v1/keyspaces/k/changes";

#[tokio::test]
async fn a_poll_waits_for_the_next_change() {
    let (_cluster, http) = node("lww").await;
    http.get(CHANGES).await.refused(400, "invalid_argument");
    let as_json = [("content-type", "application/merge-patch+json")];
    http.send("PATCH", "/v1/keyspaces/k", &as_json, r#"{"change_feed_ms": 3600000}"#).await.is(200);
    for query in ["cursor=zz", "cursor=00", "segments=65", "segments=2&segment=2", "limit=4097"] {
        http.get(&format!("{CHANGES}?{query}")).await.refused(400, "invalid_argument");
    }

    let mut reply = http.get(CHANGES).await.json();
    assert_eq!(reply["reset"], true);
    let next = |cursor: &serde_json::Value| format!("{CHANGES}?cursor={}", cursor.as_str().unwrap());
    while reply["more"] == true {
        reply = http.get(&format!("{}&wait_ms=0", next(&reply["cursor"]))).await.json();
    }
    let poll = async {
        while reply["items"].as_array().unwrap().is_empty() {
            reply = http.get(&next(&reply["cursor"])).await.json();
        }
    };
    let put = async { http.send("PUT", &key("a?blind"), &[], "1").await.is(200) };
    tokio::join!(poll, put);
    let item = &reply["items"][0];
    assert!(item["key"] == "a" && item["reply"]["siblings"][0]["value"] == "1", "{reply}");
}
