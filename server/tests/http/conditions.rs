//! Tests of `If-Match` and `If-None-Match` against RFC 9110.

use super::client::{Headers, Http, key, node};

const POLICIES: [&str; 3] = ["siblings", "lww", "json-merge"];
const MATCH: &str = "if-match";
const NONE_MATCH: &str = "if-none-match";
const VALUES: [&str; 3] = [r#"{"n":0}"#, r#"{"n":1}"#, r#"{"n":2}"#];

/// Writes a key twice, and returns its old and its current tag.
async fn write_twice(http: &Http, path: &str) -> [String; 2] {
    let old = http.send("PUT", path, &[(NONE_MATCH, "*")], VALUES[0]).await.is(200);
    let new = http.send("PUT", path, &[(MATCH, old.header("etag"))], VALUES[1]).await.is(200);
    [old, new].map(|reply| reply.header("etag").to_owned())
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn conditions_on_a_value() {
    // The headers, and the statuses of a read and of a write.
    let rows: [(Headers, u16, u16); 15] = [
        (&[(MATCH, "*")], 200, 200),
        (&[(MATCH, "NEW")], 200, 200),
        (&[(MATCH, "OLD")], 412, 412),
        (&[(MATCH, r#"OLD, "a,b",, "00", W/NEW"#)], 200, 200),
        (&[(MATCH, "OLD"), (MATCH, "NEW")], 200, 200),
        (&[(MATCH, r#""other", "00", """#)], 412, 412),
        (&[(NONE_MATCH, "*")], 304, 412),
        (&[(NONE_MATCH, "OLD, W/NEW")], 304, 412),
        (&[(NONE_MATCH, r#"OLD, "other""#)], 200, 200),
        (&[(MATCH, "OLD"), (NONE_MATCH, "NEW")], 412, 412),
        (&[(MATCH, "NEW"), (NONE_MATCH, "OLD")], 200, 200),
        (&[(MATCH, "*"), (NONE_MATCH, "NEW")], 304, 412),
        (&[(MATCH, "*, NEW")], 200, 400),
        (&[(NONE_MATCH, "")], 200, 400),
        (&[(NONE_MATCH, "OLD NEW")], 200, 400),
    ];
    for policy in POLICIES {
        let (_cluster, http) = node(policy).await;
        for (row, (given, read_status, write_status)) in rows.into_iter().enumerate() {
            let methods = [("GET", "PUT", VALUES[2]), ("HEAD", "DELETE", "")];
            for (http, (read, write, body)) in http.versions().iter().zip(methods) {
                let at = format!("{policy} {read} {write} {given:?}");
                let path = key(&format!("{write}{row}"));
                let [old, new] = write_twice(http, &path).await;
                let tags: Vec<_> =
                    given.iter().map(|(_, tags)| tags.replace("OLD", &old).replace("NEW", &new)).collect();
                let headers: Vec<_> =
                    given.iter().zip(&tags).map(|((name, _), tags)| (*name, tags.as_str())).collect();
                let reply = http.send(read, &path, &headers, "").await;
                assert_eq!(reply.status, read_status, "{at}");
                if read_status == 304 {
                    assert_eq!(reply.header("etag"), new, "{at}");
                    assert_eq!(reply.header("content-length"), "", "{at}");
                }
                assert_eq!(http.send(write, &path, &headers, body).await.status, write_status, "{at}");
                let after = http.get(&path).await;
                match (write_status, write) {
                    (200, "PUT") => assert_eq!(after.body, body, "{at}"),
                    (200, _) => assert_eq!(after.status, 404, "{at}"),
                    _ => assert_eq!(after.body, VALUES[1], "{at}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn conditions_without_a_value() {
    for policy in POLICIES {
        let (_cluster, http) = node(policy).await;
        let [_, tag] = write_twice(&http, &key("deleted")).await;
        http.send("DELETE", &key("deleted"), &[(MATCH, "*")], "").await.is(200);
        for path in [key("deleted"), key("unwritten")] {
            http.send("GET", &path, &[(MATCH, "*")], "").await.is(404);
            http.send("PUT", &path, &[(MATCH, "*")], VALUES[2]).await.refused(412, "changed");
            http.send("DELETE", &path, &[(MATCH, "*")], "").await.refused(412, "changed");
            http.send("DELETE", &path, &[(NONE_MATCH, "*")], "").await.is(404);
            http.send("PUT", &path, &[(NONE_MATCH, &tag)], VALUES[2]).await.is(200);
        }
    }
}

#[tokio::test]
async fn foreign_tag_hides_no_other_refusal() {
    let (_cluster, http) = node("siblings").await;
    for tag in [r#"W/"x""#, r#""""#, r#""00""#] {
        let headers = [(MATCH, tag), ("content-type", "application/json-patch+json")];
        for method in ["PUT", "PATCH"] {
            http.send(method, "/v1/keyspaces/unknown/keys/a", &headers, "{}").await.is(404);
        }
        http.send("PATCH", &key("a"), &headers, "{}").await.is(400);
        http.send("PATCH", &key("a"), &[(MATCH, tag)], "{}").await.is(415);
        http.send("PUT", &key("a"), &headers, "{}").await.refused(412, "changed");
    }
}

#[tokio::test]
async fn retry_of_a_conditional_put_writes_nothing() {
    let (_cluster, http) = node("siblings").await;
    let path = key("a");
    let list = write_twice(&http, &path).await.join(", ");
    for (tags, id) in [(list.as_str(), "put-1"), ("*", "put-2")] {
        let headers = [(MATCH, tags), ("idempotency-key", id)];
        let first = http.send("PUT", &path, &headers, "first").await.is(200);
        http.send("PUT", &path, &[(MATCH, "*")], "later").await.is(200);
        let retry = http.send("PUT", &path, &headers, "first").await.is(200);
        assert_eq!(retry.json()["dot"], first.json()["dot"]);
        assert_eq!(http.get(&path).await.body, "later");
    }
    let too_many = [r#""00""#; 17].join(",");
    http.send("PUT", &path, &[(MATCH, &too_many)], "").await.refused(400, "invalid_argument");
}

#[tokio::test]
async fn racing_puts_on_any_value_all_succeed() {
    let (_cluster, http) = node("siblings").await;
    let path = key("a");
    write_twice(&http, &path).await;
    let puts = VALUES.map(|value| http.send("PUT", &path, &[(MATCH, "*")], value));
    for reply in futures::future::join_all(puts).await {
        reply.is(200);
    }
    http.get(&path).await.is(200);
}

#[tokio::test]
async fn query_is_unmodified_until_an_operation() {
    let (_cluster, http) = node("lattice:pn-counter").await;
    http.send("POST", &key("a/apply"), &[], "+1").await.is(200);
    let first = http.get(&key("a/query")).await.is(200);
    let known = [(NONE_MATCH, first.header("etag"))];
    http.send("GET", &key("a/query"), &known, "").await.is(304);
    http.send("POST", &key("a/apply"), &[], "+1").await.is(200);
    assert_eq!(http.send("GET", &key("a/query"), &known, "").await.is(200).body, "2");
}
