//! Links between nodes whose names resolve slowly, not at all, or to addresses at which nothing answers.

use super::network::{Answer, SILENT, resolve_with};
use super::{NAMES, World, elapsed, run_scenario};
use std::time::Duration;

async fn restart(world: &World, name: &'static str) -> anyhow::Result<Duration> {
    let witness = NAMES.into_iter().find(|other| *other != name).expect("there are three");
    world.stop(name);
    world.until(witness, |topology| topology.nodes.iter().any(|node| !node.up)).await?;
    super::pass(Duration::from_secs(5)).await;
    world.start(name);
    let started = elapsed();
    super::pass(Duration::from_millis(50)).await;
    world.linked(&NAMES).await?;
    Ok(elapsed() - started)
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn nodes_link_although_each_lookup_takes_twelve_seconds_and_a_known_address_is_used_meanwhile() {
    resolve_with(|name| Answer { after: Duration::from_secs(12), addresses: Some(vec![name.into()]) });
    run_scenario(
        21,
        |_| {},
        async |world| {
            assert!(elapsed() >= Duration::from_secs(12), "the resolver was not used");
            // The others have looked its name up before, and need not wait for the resolver again.
            let took = restart(&world, "a").await?;
            assert!(took < Duration::from_secs(6), "{took:?}");
            Ok(())
        },
    );
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn the_last_good_addresses_are_used_while_the_resolver_fails() {
    run_scenario(
        22,
        |_| {},
        async |world| {
            // Each node has dialled the others once they have been away.
            for name in NAMES {
                restart(&world, name).await?;
            }
            resolve_with(|_| Answer { after: Duration::ZERO, addresses: None });
            restart(&world, "c").await.map(drop)
        },
    );
}

#[test]
fn a_dead_first_address_does_not_hide_the_second() {
    resolve_with(|name| Answer { after: Duration::ZERO, addresses: Some(vec![SILENT.into(), name.into()]) });
    run_scenario(
        23,
        |_| {},
        async |world| {
            let keys = world.connect(1).await?.keyspace("k").with_write(merganser_client::Quorum::All);
            keys.put_blind("key", "value").await?;
            Ok(())
        },
    );
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_node_whose_name_leads_to_its_old_address_dials_the_others() {
    for moved in NAMES {
        resolve_with(move |name| {
            let address = if name.starts_with(moved) { SILENT } else { name };
            Answer { after: Duration::ZERO, addresses: Some(vec![address.into()]) }
        });
        run_scenario(
            24,
            |_| {},
            async move |world| {
                let took = restart(&world, moved).await?;
                assert!(took < Duration::from_secs(5), "{moved}: {took:?}");
                Ok(())
            },
        );
    }
}
