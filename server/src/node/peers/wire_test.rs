//! Tests of both ends of an in-memory link, with a paused clock.

use super::*;
use merganser_proto::internal::v1::Messages;
use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const KEEPALIVE: Keepalive = Keepalive { interval: SECOND, timeout: Duration::from_secs(3) };

fn unauthenticated(socket: DuplexStream) -> Wire<DuplexStream> {
    Wire::new(socket, Outbox::new(usize::MAX, Arc::default()))
}

fn trusted(socket: DuplexStream, keepalive: Keepalive) -> Wire<DuplexStream> {
    let mut wire = unauthenticated(socket);
    wire.trust(keepalive);
    wire
}

fn message(bytes: usize) -> Bytes {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn frame_of(bytes: usize) -> frame::Frame {
    frame::Frame::Messages(Messages { messages: vec![message(bytes)], ..Messages::default() })
}

#[tokio::test(start_paused = true)]
async fn frames_of_any_size_arrive_in_order_while_both_sides_send_through_any_socket() {
    let sizes =
        || (BUFFER_BYTES - 14..BUFFER_BYTES - 9).chain([0, 1, 300, 200 << 10, 5, 40 << 10, 40 << 10, 7]);
    for socket_bytes in [3, 1_000, 1 << 20] {
        let exchange = async |socket| {
            let mut wire = trusted(socket, KEEPALIVE);
            sizes().for_each(|bytes| wire.outbox.push_first(frame_of(bytes)));
            for bytes in sizes() {
                assert!(
                    wire.next().await.expect("a frame") == frame_of(bytes),
                    "{bytes} through {socket_bytes}"
                );
            }
            assert!(timeout(SECOND, wire.next()).await.is_err(), "nothing else came");
            assert!(wire.received.bytes.capacity().max(wire.sending.capacity()) <= BUFFER_BYTES);
            wire
        };
        let (near, far) = duplex(socket_bytes);
        tokio::join!(exchange(near), exchange(far));
    }
}

#[tokio::test(start_paused = true)]
async fn entries_of_a_frame_are_limited() {
    let frame = |messages: usize, bodies: usize| {
        let (messages, bodies) = (vec![message(2); messages], vec![Default::default(); bodies]);
        frame::Frame::Messages(Messages { messages, bodies, ..Messages::default() })
    };
    let (near, far) = duplex(4 << 20);
    let (mut near, mut far) = (trusted(near, KEEPALIVE), trusted(far, KEEPALIVE));
    far.send(frame(lists::FRAME_ENTRIES_MAX, 0)).await.expect("it fits");
    assert!(near.next().await.expect("a frame") == frame(lists::FRAME_ENTRIES_MAX, 0));
    far.send(frame(lists::FRAME_ENTRIES_MAX, 1)).await.expect("it fits");
    let reason = near.next().await.map(drop).expect_err("no frame").to_string();
    assert!(reason.contains("too many entries"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn invalid_frame_is_refused_with_a_reason_before_allocation() {
    let length = |bytes: usize| (bytes as u32).to_be_bytes();
    let rows: [(bool, &[u8], &str); 7] = [
        (false, b"PRI * HTTP/2.0", "uses gRPC"),
        (false, &[0x15, 3, 3, 0, 2, 2, 50], "uses TLS"),
        (false, &length(HANDSHAKE_FRAME_BYTES_MAX + 1), "exceeds the size limit"),
        (true, &length(FRAME_BYTES_MAX + 1), "exceeds the size limit"),
        (true, &[0, 0, 0, 0], "cannot decode"),
        (true, &[0, 0, 0, 2, 0xff, 0xff], "cannot decode"),
        (true, &[0, 0, 0, 9, 1], "closed by the peer"),
    ];
    for (is_trusted, said, expected) in rows {
        let (near, mut far) = duplex(100);
        let mut wire = if is_trusted { trusted(near, KEEPALIVE) } else { unauthenticated(near) };
        far.write_all(said).await.expect("it fits");
        drop(far);
        let reason = wire.next().await.expect_err("no frame").to_string();
        assert!(reason.contains(expected), "{said:?}: {reason}");
        assert!(wire.received.bytes.capacity() <= BUFFER_BYTES);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_side_is_given_up_and_an_idle_one_is_not_whatever_its_own_keepalive() {
    let (near, _far) = duplex(100);
    let began = Instant::now();
    assert!(matches!(trusted(near, KEEPALIVE).next().await, Err(Ended::Silent)));
    assert_eq!(began.elapsed(), KEEPALIVE.interval + KEEPALIVE.timeout);

    let (near, far) = duplex(100);
    let (mut near, mut far) =
        (trusted(near, KEEPALIVE), trusted(far, Keepalive { interval: HOUR, timeout: HOUR }));
    let (near, far) = tokio::join!(timeout(100 * SECOND, near.next()), timeout(100 * SECOND, far.next()));
    assert!(near.is_err() && far.is_err(), "{near:?} {far:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_takes_longer_than_the_keepalive_ends_no_link() {
    let ((near, from_near), (far, from_far)) = (duplex(1_000), duplex(1_000));
    let ((mut near_in, mut near_out), (mut far_in, mut far_out)) =
        (tokio::io::split(from_near), tokio::io::split(from_far));
    tokio::spawn(async move { tokio::io::copy(&mut far_in, &mut near_out).await });
    tokio::spawn(async move {
        let mut bytes = [0; 1_000];
        while let Ok(read @ 1..) = near_in.read(&mut bytes).await {
            far_out.write_all(&bytes[..read]).await.expect("open");
            sleep(SECOND / 4).await;
        }
    });
    let (mut near, mut far) = (trusted(near, KEEPALIVE), trusted(far, KEEPALIVE));
    near.outbox.push(&mut vec![message(100_000).into()]);
    tokio::select! {
        ended = near.next() => panic!("{ended:?}"),
        came = far.next() => assert!(came.expect("a frame") == frame_of(100_000)),
    }
}

#[tokio::test(start_paused = true)]
async fn a_farewell_is_heard_after_the_frames_before_it() {
    let (near, far) = duplex(10);
    let (near, mut far) = (unauthenticated(near), unauthenticated(far));
    near.outbox.push_first(frame_of(100));
    let heard = async move { (far.next().await.ok(), far.next().await) };
    let ((), (frame, end)) = tokio::join!(near.close(Some("no\n".into())), heard);
    assert_eq!(frame, Some(frame_of(100)));
    assert_eq!(
        end.expect_err("a farewell").to_string(),
        r#"closed by the peer: "no\n""#,
        "the reason is escaped, so it cannot forge a log line"
    );
}

#[tokio::test(start_paused = true)]
async fn a_link_that_this_node_closes_ends_though_the_other_side_reads_nothing() {
    let (near, _far) = duplex(10);
    let mut wire = trusted(near, Keepalive { interval: HOUR, timeout: HOUR });
    let outbox = Arc::clone(&wire.outbox);
    outbox.push(&mut vec![message(100).into()]);
    tokio::spawn(async move {
        sleep(SECOND).await;
        outbox.close(None);
    });
    let began = Instant::now();
    assert!(matches!(wire.next().await, Err(Ended::Here)));
    wire.close(None).await;
    assert_eq!(began.elapsed(), SECOND + FAREWELL_TIMEOUT);
}
