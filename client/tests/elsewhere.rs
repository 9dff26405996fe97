//! Tests with members that are unreachable at their advertised addresses.
//!
//! An advertised address may not respond, or may belong to another service. Only the seed node is reachable,
//! and all requests must succeed through it.

use crate::fake::{Node, nodes, topology};
use merganser_client::Client;
use parking_lot::Mutex;
use std::{
    io::Write,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

/// Captures logged warnings.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Starts a seed node that advertises three members at these addresses.
async fn seed_of(members: &[String; 3]) -> Node {
    let [seed] = nodes(["seed"]).await;
    seed.set_topology(topology(["a", "b", "c"].into_iter().zip(members.iter().cloned())));
    seed
}

#[tokio::test]
async fn silent_addresses_cost_one_connect_timeout_in_all_and_one_warning() {
    let warned = Lines::default();
    let writer = warned.clone();
    let layer = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(move || writer.clone());
    let warnings = tracing_subscriber::filter::LevelFilter::WARN;
    // With only one subscriber, `tracing` lets the first thread that reaches a warning decide for all threads
    // whether it is enabled.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _guard = tracing_subscriber::registry().with(warnings).with(layer).set_default();
    // The kernel accepts connections on these sockets, but nothing responds.
    let silent = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = silent.each_ref().map(|silent| silent.local_addr().unwrap().to_string());
    let seed = seed_of(&addresses).await;

    let builder = Client::builder().connect_timeout(Duration::from_secs(1));
    let client = builder.connect([seed.address.clone()]).await.unwrap();
    let began = Instant::now();
    let carts = client.keyspace("carts");
    for key in 0..20 {
        let written = carts.put_blind(format!("key-{key}"), "v").await.unwrap();
        assert!(written.attempts <= Some(2), "{:?}", written.attempts);
        carts.get(format!("key-{key}")).await.unwrap();
    }
    let took = began.elapsed();
    assert!(took < Duration::from_millis(2_500), "more than one connect timeout was spent: {took:?}");
    assert_eq!(seed.seen().len(), 40);

    let warned = String::from_utf8(warned.0.lock().clone()).unwrap();
    assert_eq!(warned.lines().count(), 1, "{warned}");
    assert!(addresses.iter().any(|address| warned.contains(address)), "{warned}");
}

#[tokio::test]
async fn another_service_at_an_advertised_address_is_passed_over() {
    for status in ["200", "403", "404", "421"] {
        let mut addresses = [const { String::new() }; 3];
        for address in &mut addresses {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            *address = listener.local_addr().unwrap().to_string();
            tokio::spawn(async move {
                while let Ok((connection, _)) = listener.accept().await {
                    tokio::spawn(speak_http(connection, status));
                }
            });
        }
        let seed = seed_of(&addresses).await;
        let client = Client::connect([seed.address.clone()]).await.unwrap();
        let carts = client.keyspace("carts");
        for key in 0..10 {
            carts.get(format!("key-{key}")).await.unwrap();
            carts.put_blind(format!("key-{key}"), "v").await.unwrap();
        }
        client.admin().status().await.unwrap();
        assert_eq!(seed.seen().len(), 20, "{status}");
    }
}

/// Acts as a plain HTTP/2 web server, which answers each request with only this status.
async fn speak_http(mut connection: TcpStream, status: &'static str) -> std::io::Result<()> {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    let frame = |kind, flags, stream: [u8; 4], payload: &[u8]| {
        let mut frame = vec![0, 0, payload.len() as u8, kind, flags];
        frame.extend([&stream[..], payload].concat());
        frame
    };
    connection.read_exact(&mut [0; "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len()]).await?;
    connection.write_all(&frame(SETTINGS, 0, [0; 4], &[])).await?;
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        connection.read_exact(&mut payload).await?;
        let answer = match kind {
            SETTINGS if flags == 0 => frame(SETTINGS, 1, [0; 4], &[]),
            PING if flags == 0 => frame(PING, 1, [0; 4], &payload),
            // `:status` is entry 8 of the HPACK static table. The response ends with its headers.
            HEADERS => frame(HEADERS, 5, stream, &[&[8, 3], status.as_bytes()].concat()),
            _ => continue,
        };
        connection.write_all(&answer).await?;
    }
}
