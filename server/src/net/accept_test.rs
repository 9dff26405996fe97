//! Tests of unauthenticated connections on a plaintext port, with a paused clock.

use super::*;
use tokio::io::DuplexStream;

fn accepted(port: Port, connections_max: usize) -> (DuplexStream, Socket<DuplexStream>, Arc<Gate>) {
    let (client, stream) = tokio::io::duplex(UNAUTHENTICATED_BYTES_MAX + 1);
    let gate = Gate::new(port, connections_max, None, Arc::default());
    let unauthenticated = gate.unauthenticated.admit(None, 0);
    let socket = Socket::new(Either::Left(stream), Arc::clone(&gate), Caller::default(), unauthenticated);
    (client, socket, gate)
}

/// Sends `said` on a new connection and returns the error that closes it.
async fn refusal(port: Port, connections_max: usize, said: &[u8]) -> String {
    let (mut client, mut socket, gate) = accepted(port, connections_max);
    client.write_all(said).await.expect("it fits");
    let error = socket.read_to_end(&mut Vec::new()).await.expect_err("the connection is not authenticated");
    let metrics = &gate.metrics;
    let counters = [
        &metrics.connections_refused_stranger,
        &metrics.connections_refused_full,
        &metrics.connections_refused_tls,
    ];
    assert_eq!(counters.map(|counter| counter.get()).iter().sum::<u64>(), 1);
    error.to_string()
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_connection_is_refused_with_a_reason() {
    let greeting = [b'P'; GREETING_BYTES];
    let flood = vec![b'P'; UNAUTHENTICATED_BYTES_MAX + 1];
    let rows: [(Port, usize, &[u8], &str); 7] = [
        (Port::Clients, 1, b"", "within 5 s"),
        (Port::Clients, 1, b"P", "within 5 s"),
        (Port::Clients, 1, &greeting[1..], "within 5 s"),
        (Port::Clients, 1, &[TLS_HANDSHAKE, 3, 1], "uses TLS"),
        (Port::Clients, 0, &greeting, "connection limit reached"),
        // A greeting does not authenticate a peer.
        (Port::Peers, 1, &greeting, "within 5 s"),
        (Port::Peers, 1, &flood, "more than 65536 bytes"),
    ];
    for (port, connections_max, said, expected) in rows {
        let reason = refusal(port, connections_max, said).await;
        assert!(reason.contains(expected), "{port:?} after {} bytes: {reason}", said.len());
    }
}

#[tokio::test(start_paused = true)]
async fn authenticated_connection_has_no_deadline_or_byte_limit() {
    for port in [Port::Clients, Port::Peers] {
        let (mut client, mut socket, gate) = accepted(port, 1);
        client.write_all(&[b'P'; GREETING_BYTES]).await.expect("it fits");
        socket.caller.mark_authenticated();
        let mut greeting = [0; GREETING_BYTES];
        socket.read_exact(&mut greeting).await.expect("it came");
        assert!(!Slot::new(&gate.slots).take_free());
        let silence = tokio::time::timeout(20 * AUTH_TIMEOUT, socket.read_u8()).await;
        assert!(silence.is_err(), "nothing ended it");
        client.write_all(&vec![0; UNAUTHENTICATED_BYTES_MAX + 1]).await.expect("it fits");
        socket.read_exact(&mut vec![0; UNAUTHENTICATED_BYTES_MAX + 1]).await.expect("it came");
        drop(socket);
        assert!(Slot::new(&gate.slots).take_free());
    }
}

#[tokio::test(start_paused = true)]
async fn the_protocol_is_recognized_from_single_bytes_and_none_is_lost() {
    for (said, is_http2) in
        [(HTTP2_PREFACE, true), (b"PUT / HTTP/1.1\r\n", false), (b"PRI * HTTP/1.1\r\n", false)]
    {
        let (mut client, mut socket, _) = accepted(Port::Clients, 1);
        tokio::spawn(async move {
            for byte in said {
                client.write_u8(*byte).await.expect("it fits");
                tokio::task::yield_now().await;
            }
        });
        assert_eq!(socket.speaks_http2().await.expect("it came"), is_http2);
        let mut read = vec![socket.read_u8().await.expect("it came")];
        socket.read_to_end(&mut read).await.expect("it came");
        assert_eq!(read, said);
    }
}
