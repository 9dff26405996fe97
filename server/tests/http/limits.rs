//! Tests that requests beyond a limit are refused early, and store nothing.

use super::client::{key, node};
use crate::cluster::metric;
use merganser_proto::lists;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const MIB: usize = 1 << 20;

/// Returns the start of an HTTP/1.1 request, without the empty line that ends its headers.
fn head(method: &str, path: &str, headers: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\n{headers}")
}

/// Sends `text` and nothing more, and returns what the node answers until it closes the connection.
async fn exchange(address: &str, text: &str) -> String {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn the_largest_value_is_stored_and_a_larger_one_is_refused() {
    let (_cluster, http) = node("lww").await;
    let value: Vec<u8> = (0..MIB).map(|at| (at % 251) as u8).collect();
    for http in http.versions() {
        http.send("PUT", &key("a?blind"), &[], value.clone()).await.is(200);
        let refused =
            http.send("PUT", &key("a?blind"), &[], vec![0; MIB + 1]).await.refused(413, "too_large");
        assert_eq!(
            refused["too_large"],
            json!({ "what": "value", "size_bytes": MIB + 1, "limit_bytes": MIB })
        );
        let compressed = http.send("PUT", &key("a?blind"), &[("content-encoding", "gzip")], "x").await;
        compressed.refused(415, "unsupported_encoding");
        assert!(http.get(&key("a")).await.is(200).body == value);
        http.get(&key(&"k".repeat(257))).await.refused(400, "too_large");
    }
}

#[tokio::test]
async fn a_body_is_refused_by_its_announced_size_or_as_soon_as_it_exceeds_the_limit() {
    let (_cluster, http) = node("lww").await;
    for (method, path, limit) in [
        ("PUT", key("a?blind"), MIB),
        ("POST", key("a/apply"), 64 << 10),
        ("PATCH", "/v1/keyspaces/k".into(), 256 << 10),
        ("POST", "/v1/plugins".into(), 8 * MIB),
    ] {
        let headers = format!("expect: 100-continue\r\ncontent-length: {}\r\n\r\n", limit + 1);
        let answer = exchange(&http.address, &head(method, &path, &headers)).await;
        assert!(answer.starts_with("HTTP/1.1 413") && answer.contains(&format!("is {limit}")), "{answer}");
    }
    let endless = format!("transfer-encoding: chunked\r\n\r\nffffffff\r\n{}", "x".repeat(MIB + 1));
    let answer = exchange(&http.address, &head("PUT", &key("a?blind"), &endless)).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    http.get(&key("a")).await.refused(404, "key_not_found");
}

#[tokio::test]
async fn long_headers_deep_json_and_malformed_requests_are_refused() {
    let (_cluster, http) = node("lww").await;
    let long = "x".repeat(17 << 10);
    for http in http.versions() {
        let reply = http.try_send("PUT", &key("a?blind"), &[("x-long", &long)], "").await.unwrap();
        assert_eq!(reply.status, 431);
        for (depth, reason) in [(10_000, "recursion limit"), (100_000, lists::TOO_MANY)] {
            let nested = format!("{{\"n\":{}", "[".repeat(depth));
            let refused =
                http.send("PATCH", "/v1/keyspaces/k", &[], nested).await.refused(400, "invalid_argument");
            assert!(refused["detail"].as_str().unwrap().contains(reason), "{refused}");
        }
        for query in [
            "blind=yes",
            "blind=",
            "blind&blind",
            "blind&ttl_ms=-1",
            "blind&retry_of_ms_ago=9223372036854775808",
            "blind&write=9",
            "blind&key_hex",
        ] {
            http.send("PUT", &key(&format!("a?{query}")), &[], "").await.refused(400, "invalid_argument");
        }
    }
    for rest in [
        "content-length: 1\r\ncontent-length: 2\r\n\r\nxx",
        "transfer-encoding: chunked\r\n\r\n1\r\nx\r\nzz\r\n",
    ] {
        let answer = exchange(&http.address, &head("PUT", &key("a?blind"), rest)).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    }
    let mut cut_off = TcpStream::connect(&http.address).await.unwrap();
    cut_off.write_all(head("PUT", &key("a?blind"), "content-length: 4\r\n\r\nmi").as_bytes()).await.unwrap();
    cut_off.shutdown().await.unwrap();
    cut_off.read_to_end(&mut Vec::new()).await.unwrap();
    http.get(&key("a")).await.refused(404, "key_not_found");
}

#[tokio::test]
async fn requests_on_one_connection_are_answered_in_order() {
    let (_cluster, http) = node("lww").await;
    let requests = [
        head("PUT", &key("a?blind"), "transfer-encoding: chunked\r\n\r\n2\r\nmi\r\n2\r\nlk\r\n0\r\n\r\n"),
        head("GET", &key("b"), "\r\n"),
        head("HEAD", &key("a"), "\r\n"),
        head("GET", &key("a"), "connection: close\r\n\r\n"),
    ];
    let answer = exchange(&http.address, &requests.concat()).await;
    let statuses: Vec<_> = answer.split("HTTP/1.1 ").skip(1).map(|rest| &rest[..3]).collect();
    assert_eq!(statuses, ["200", "404", "200", "200"]);
    assert!(answer.ends_with("\r\n\r\nmilk") && answer.matches("milk").count() == 1, "{answer}");
}

#[tokio::test]
async fn a_burst_of_connections_from_one_address_is_served() {
    let (_cluster, http) = node("lww").await;
    let mut burst = Vec::new();
    for _ in 0..300 {
        burst.push(TcpStream::connect(&http.address).await.unwrap());
    }
    // The node accepts in order, so it has now accepted them all.
    http.get(&key("a")).await.is(404);
    for socket in &mut burst {
        socket.write_all(head("GET", &key("a"), "connection: close\r\n\r\n").as_bytes()).await.unwrap();
    }
    for mut socket in burst {
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    }
}

#[tokio::test]
async fn a_key_above_its_rate_limit_says_when_to_retry() {
    let (_cluster, http) = node("lww").await;
    http.send("PATCH", "/v1/keyspaces/k", &[], r#"{"key_rate_max": 1}"#).await.is(200);
    for _ in 0..1_000 {
        let reply = http.get(&key("a")).await;
        if reply.status != 404 {
            reply.refused(429, "key_too_hot");
            return assert!(reply.header("retry-after").parse::<u32>().unwrap() >= 1);
        }
    }
    panic!("no get was refused");
}

#[tokio::test]
#[ignore = "long: waits for timeouts"]
async fn senders_that_stall_are_cut_off_while_others_are_served() {
    let (cluster, http) = node("lww").await;
    let in_headers = head("PUT", &key("a?blind"), "content-le");
    let in_body = head("PUT", &key("a?blind"), "content-length: 4\r\n\r\nmi");
    let over_http2 = async {
        let socket = TcpStream::connect(&http.address).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::put(format!("http://localhost{}", key("a?blind"))).body(()).unwrap();
        let (response, mut body) = sender.send_request(request, false).unwrap();
        body.send_data("mi".into(), false).unwrap();
        response.await.unwrap().status()
    };
    let (silent, in_headers, in_body, over_http2, other) = tokio::join!(
        exchange(&http.address, ""),
        exchange(&http.address, &in_headers),
        exchange(&http.address, &in_body),
        over_http2,
        async { http.send("PUT", &key("b?blind"), &[], "tea").await.status },
    );
    assert_eq!((&*silent, &*in_headers, over_http2.as_u16(), other), ("", "", 408, 200));
    assert!(in_body.starts_with("HTTP/1.1 408") && in_body.contains("too_slow"), "{in_body}");
    assert_eq!(metric(&cluster.status(0).await, "requests_refused_slow"), 3.0);
    http.get(&key("a")).await.refused(404, "key_not_found");
}

#[tokio::test]
async fn json_entries_are_counted_before_parsing() {
    let (_cluster, http) = node("siblings").await;
    let entries = r#"{"":0},"#.repeat(lists::ENTRIES_MAX);
    for (method, path) in [("POST", key("a/resolve")), ("PATCH", "/v1/keyspaces/k".into())] {
        let reason = async |body: String| {
            let refused = http.send(method, &path, &[], body).await.refused(400, "invalid_argument");
            refused["invalid_argument"]["reason"].as_str().unwrap().to_owned()
        };
        // The array never ends, which a parser would report instead.
        assert_eq!(reason(format!(r#"{{"a\"\\": [{entries}"#)).await, lists::TOO_MANY);
        let as_text = serde_json::json!({ "a": entries }).to_string();
        assert!(reason(as_text).await.starts_with("has the unknown field"));
    }
}
