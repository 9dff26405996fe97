//! Strangers at a plaintext port, in moved time.

use super::*;
use tokio::io::DuplexStream;

fn accepted(port: Port, connections_max: usize) -> (DuplexStream, Socket<DuplexStream>, Arc<Gate>) {
    let (client, stream) = tokio::io::duplex(STRANGER_BYTES_MAX + 1);
    let gate = Gate::new(port, connections_max, None, Arc::default());
    let stranger = gate.strangers.admit(None);
    let socket = Socket::new(Either::Left(stream), Arc::clone(&gate), Caller::default(), stranger);
    (client, socket, gate)
}

/// What a connection ends with after this was said to it.
async fn refusal(port: Port, connections_max: usize, said: &[u8]) -> String {
    let (mut client, mut socket, gate) = accepted(port, connections_max);
    client.write_all(said).await.expect("it fits");
    let error = socket.read_to_end(&mut Vec::new()).await.expect_err("nobody was known");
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
async fn a_stranger_is_refused_by_name() {
    let greeting = [b'P'; GREETING_BYTES];
    let flood = vec![b'P'; STRANGER_BYTES_MAX + 1];
    let rows: [(Port, usize, &[u8], &str); 7] = [
        (Port::Clients, 1, b"", "within 5 s"),
        (Port::Clients, 1, b"P", "within 5 s"),
        (Port::Clients, 1, &greeting[1..], "within 5 s"),
        (Port::Clients, 1, &[TLS_HANDSHAKE, 3, 1], "speaks TLS"),
        (Port::Clients, 0, &greeting, "all places are taken"),
        // A greeting is no proof between nodes.
        (Port::Peers, 1, &greeting, "within 5 s"),
        (Port::Peers, 1, &flood, "more than 65536 bytes"),
    ];
    for (port, connections_max, said, expected) in rows {
        let reason = refusal(port, connections_max, said).await;
        assert!(reason.contains(expected), "{port:?} after {} bytes: {reason}", said.len());
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_is_known_may_be_silent_and_say_as_much_as_he_likes() {
    for port in [Port::Clients, Port::Peers] {
        let (mut client, mut socket, gate) = accepted(port, 1);
        client.write_all(&[b'P'; GREETING_BYTES]).await.expect("it fits");
        socket.caller.is_known();
        let mut greeting = [0; GREETING_BYTES];
        socket.read_exact(&mut greeting).await.expect("it came");
        assert_eq!(gate.slots.available_permits(), 0);
        let silence = tokio::time::timeout(20 * PROOF_WITHIN, socket.read_u8()).await;
        assert!(silence.is_err(), "nothing ended it");
        client.write_all(&vec![0; STRANGER_BYTES_MAX + 1]).await.expect("it fits");
        socket.read_exact(&mut vec![0; STRANGER_BYTES_MAX + 1]).await.expect("it came");
        drop(socket);
        assert_eq!(gate.slots.available_permits(), 1);
    }
}
