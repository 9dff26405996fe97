//! Tests of peer links that are black-holed, partitioned in one direction, or slow.

use super::clients::only;
use super::{NAMES, World, elapsed, heal, hold, pass, run_scenario};
use merganser_client::{Error, Quorum, State};
use merganser_server::Config;
use std::time::Duration;

/// The keepalive interval and timeout, the dialer's longest backoff, and one second of slack.
const LINKED_AGAIN_MAX: Duration = Duration::from_secs(1 + 3 + 2 + 1);

fn no_keepalive(config: &mut Config) {
    config.listen.peer_keepalive_interval_ms = 3_600_000;
    config.listen.peer_keepalive_timeout_ms = 3_600_000;
}

/// Drops all traffic between `a` and `b` for half a second. Later data on the same connection can never be
/// delivered.
async fn lose_half_a_second() {
    turmoil::partition("a", "b");
    pass(Duration::from_millis(500)).await;
    heal();
}

async fn put_at_all(world: &World, key: &str) -> Result<(), Error> {
    let client = only(world, "a").await.expect("creating the client needs no connection");
    let all = client.keyspace("k").with_write(Quorum::All).with_timeout(Duration::from_secs(1));
    all.put_blind(key, "v").await.map(drop)
}

#[test]
fn keepalive_ends_a_black_holed_link_and_it_is_dialled_again() {
    run_scenario(
        11,
        |_| {},
        async |world| {
            lose_half_a_second().await;
            let healed = elapsed();
            world.until("a", |topology| topology.nodes.iter().any(|node| !node.up)).await?;
            world.linked(&NAMES).await?;
            let took = elapsed() - healed;
            assert!(took <= LINKED_AGAIN_MAX, "{took:?}");
            put_at_all(&world, "k1").await?;
            Ok(())
        },
    );
}

#[test]
#[ignore = "exhaustive: simulates whole servers under faults"]
fn exhaustive_without_keepalive_a_black_holed_link_stays_one() {
    run_scenario(11, no_keepalive, async |world| {
        lose_half_a_second().await;
        pass(Duration::from_secs(60)).await;
        assert_eq!(world.metric("a", "links_down").await?, 0.0, "the dead link was not detected");
        let error = put_at_all(&world, "k1").await.unwrap_err();
        assert!(matches!(error, Error::Uncertain(_) | Error::NotEnoughReplicas { .. }), "{error}");
        Ok(())
    });
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_one_way_partition_stops_no_quorum_and_heals() {
    run_scenario(
        12,
        |_| {},
        async |world| {
            let keys = world.connect(1).await?.keyspace("k");
            for (from, to) in [("a", "b"), ("b", "c"), ("c", "a")] {
                turmoil::partition_oneway(from, to);
                let partitioned_at = elapsed();
                for number in 0.. {
                    let sent_at = elapsed();
                    keys.put_blind(format!("{from}{number}"), "v").await?;
                    assert!(
                        elapsed() - sent_at <= Duration::from_secs(1),
                        "{from} to {to}: {:?}",
                        elapsed() - sent_at
                    );
                    if elapsed() - partitioned_at > Duration::from_secs(6) {
                        break;
                    }
                    pass(Duration::from_millis(50)).await;
                }
                turmoil::repair_oneway(from, to);
                let healed = elapsed();
                world.linked(&NAMES).await?;
                assert!(elapsed() - healed <= LINKED_AGAIN_MAX, "{from} to {to}: {:?}", elapsed() - healed);
            }
            Ok(())
        },
    );
}

#[test]
fn what_waits_for_a_slow_peer_is_bounded_and_slows_no_quorum() {
    let configure = |config: &mut Config| {
        // Keep the link open, however slow it is.
        no_keepalive(config);
        config.limits.peer_queue_mb = 1;
    };
    run_scenario(13, configure, async |world| {
        let keys = only(&world, "a").await?.keyspace("k");
        turmoil::hold("a", "c");
        const VALUES: usize = 60;
        for number in 0..VALUES {
            let sent_at = elapsed();
            keys.put_blind(format!("{number}"), vec![number as u8; 256 << 10]).await?;
            let took = elapsed() - sent_at;
            assert!(took <= Duration::from_millis(200), "{number}: {took:?}");
        }
        // 15 MiB do not fit in the 1 MiB queue and the connection's buffers, so messages were dropped.
        let dropped = world.metric("a", "peer_messages_dropped").await?;
        assert!(dropped >= 20.0, "{dropped}");
        heal();
        // The dropped writes reach `c` automatically.
        let at_c = only(&world, "c").await?.keyspace("k").with_read(Quorum::One);
        let healed = elapsed();
        let mut missing = VALUES;
        while missing > 0 {
            assert!(elapsed() - healed < Duration::from_secs(60), "{missing} are missing");
            pass(Duration::from_millis(500)).await;
            missing = 0;
            for number in 0..VALUES {
                missing += usize::from(at_c.get(format!("{number}")).await?.state() != State::Found);
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_node_that_hangs_is_known_to_be_back_soon_after() {
    run_scenario(
        14,
        |_| {},
        async |world| {
            hold("c");
            pass(Duration::from_secs(10)).await;
            heal();
            let healed = elapsed();
            world.linked(&NAMES).await?;
            put_at_all(&world, "k1").await?;
            assert!(elapsed() - healed <= LINKED_AGAIN_MAX, "{:?}", elapsed() - healed);
            Ok(())
        },
    );
}

/// Both sides may dial, and with a long round trip their links could close each other.
#[test]
#[ignore = "exhaustive: simulates whole servers under faults"]
fn exhaustive_a_distant_node_that_restarts_is_linked_once() {
    run_scenario(
        15,
        |_| {},
        async |world| {
            world.set_round_trip("a", "b", Duration::from_millis(300));
            for (restarted, other) in [("a", "b"), ("b", "a")].repeat(3) {
                world.stop(restarted);
                pass(Duration::from_secs(5)).await;
                let before = world.metric(other, "links_up").await?;
                world.start(restarted);
                pass(Duration::from_secs(6)).await;
                assert_eq!(world.metric(other, "links_up").await?, before + 1.0, "{restarted}");
            }
            Ok(())
        },
    );
}
