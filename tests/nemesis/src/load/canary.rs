//! Measures staleness: writes a canary key each second, and reads it from each node alone until that node
//! returns it.
//!
//! For each acknowledged canary and node, it records how long after the acknowledgement a read at level ONE
//! still missed it. A read that fails does not count as a miss.

use super::{KeyRead, Shared, keyspaces::CANARY, outcome, read_key};
use crate::{
    cluster::{Cluster, MachineRole, network},
    history::{Holds, Micros, Saw, Write, WriteKind, value},
    measure::{Op, Stale},
};
use merganser_client::{Client, Quorum};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};

/// After this many replies from other nodes, a node is assumed not to be a replica of the key.
const ELSEWHERE_MAX: u32 = 5;

/// Writes canaries until `stop` is set, and watches each until all nodes return it.
pub(crate) async fn run(shared: Arc<Shared>, client: Client, cluster: Arc<Cluster>) -> anyhow::Result<()> {
    let mut nodes = Vec::new();
    for address in cluster.addresses() {
        nodes.push(cluster.direct(&address).await?);
    }
    let mut watchers = JoinSet::new();
    let mut next = shared.clock.now();
    for number in 0u64.. {
        while shared.clock.now() < next {
            if shared.stop.load(Ordering::Relaxed) {
                while watchers.join_next().await.is_some() {}
                return Ok(());
            }
            sleep(Duration::from_millis(20)).await;
        }
        next = shared.clock.now() + 1_000_000;
        while watchers.try_join_next().is_some() {}
        let key = number.to_string();
        let Some((id, acked)) = write(&shared, &client, &key).await else { continue };
        for node in cluster.members() {
            let watching = watch(Arc::clone(&shared), nodes[node].clone(), node, key.clone(), id, acked);
            let cluster = Arc::clone(&cluster);
            watchers.spawn(async move {
                tokio::select! {
                    () = watching => {}
                    () = has_left(&cluster, node) => {}
                }
            });
        }
    }
    Ok(())
}

async fn has_left(cluster: &Cluster, node: usize) {
    while cluster.role(node) != MachineRole::Outside {
        sleep(Duration::from_millis(500)).await;
    }
}

/// Writes a canary. Returns its id and the time of its acknowledgement, if it succeeded.
async fn write(shared: &Shared, client: &Client, key: &str) -> Option<(u64, Micros)> {
    let id = shared.ids.fetch_add(1, Ordering::Relaxed);
    let begin = shared.clock.now();
    let written = client.keyspace(CANARY.name).put_blind(key, value(id, CANARY.name, key, 60)).await;
    let end = shared.clock.now();
    shared.measures.done(Op::Put, begin, end, written.as_ref().err());
    let outcome = outcome(&written);
    let sloppy = written.as_ref().is_ok_and(|written| written.acks.sloppy);
    let write = Write { id, act: WriteKind::Put, seen: Vec::new(), begin, end, outcome, sloppy, ttl: None };
    shared.history.write(CANARY.name, key, write);
    outcome.acked().then_some((id, end))
}

async fn watch(shared: Arc<Shared>, client: Client, node: usize, key: String, id: u64, acked: Micros) {
    let name = network::name(node);
    let slot = shared.measures.canary(Stale { node, acked_us: acked, missed_us: None, seen: false });
    let mut pause = Duration::from_millis(3);
    let mut elsewhere = 0;
    loop {
        match read_key(&client, &CANARY, &key, Quorum::One).await {
            // Another replica answered, so this node is slow or is not a replica of the key.
            Ok(KeyRead { replicas, .. }) if replicas != [name.as_str()] => {
                elsewhere += 1;
                if elsewhere == ELSEWHERE_MAX {
                    return shared.measures.forget_canary(slot);
                }
            }
            Ok(KeyRead { saw: Saw::Versions(shown), .. })
                if shown.iter().any(|version| version.holds == Holds::Value(id)) =>
            {
                return shared.measures.canary_seen(slot);
            }
            Ok(_) => shared.measures.canary_missed(slot, shared.clock.now() - acked),
            Err(_) => {}
        }
        sleep(pause).await;
        pause = (pause * 3 / 2).min(Duration::from_millis(500));
    }
}
