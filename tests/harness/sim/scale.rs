//! Measures the traffic of a cluster of any size under load, while one node is down and another is replaced.
//!
//! Clients and keys are proportional to the nodes, so each node has the same work at every size. The node that
//! is down returns halfway, because a membership change cannot end without it.

use super::moves::TICKET;
use super::options::Options;
use super::traffic::Traffic;
use super::world::World;
use crate::properties::{self, Check, Violation, violated};
use merganser_core::model::layout::{Admission, Edit};
use merganser_core::protocol::event::Event;

/// The measured time.
pub const SECONDS: u64 = 20;
const HALF_US: u64 = SECONDS * 1_000_000 / 2;
/// The time for nodes to link, and for clients to write the first keys.
const WARM_UP_US: u64 = 3_000_000;
/// The longest wait for any condition.
const WAIT_US_MAX: u64 = 60_000_000;
/// The node that the operator uses.
const OPERATED: usize = 0;
/// The node that is down. Like the replaced one, it is not a voter at any size.
const DOWN: usize = 7;
const REPLACED: usize = 8;
/// The number of clients that share keys. A client can delete or replace only what it has seen, so it must have
/// equally many keys at every size.
const GROUP_CLIENTS: u64 = 14;
/// The bits of `siblings` and `lww` in `workload::KEYSPACES`.
const KEYSPACES: u64 = 0b1001;

/// What happened during the measured time.
#[derive(Debug)]
pub struct Measurement {
    /// The number of members with keys.
    pub nodes: u64,
    /// The requests that clients began.
    pub requests: usize,
    /// The writes among them that were acknowledged.
    pub acknowledged_writes: usize,
    /// The messages between nodes.
    pub traffic: Traffic,
}

fn options(nodes: u64) -> Options {
    Options {
        seed: 1,
        nodes: nodes + 1,
        founders: nodes,
        // This makes the checkers follow the membership. The random operator is never started.
        move_period_us: 1,
        // Enough for most pairs of 140 nodes to share keys, as they do in production.
        vnodes: 64,
        keyspaces: KEYSPACES,
        clients: nodes,
        client_groups: nodes / GROUP_CLIENTS,
        keys: 2 * nodes,
        replicas: 3,
        read_quorum: 2,
        write_quorum: 2,
        sloppy_permille: 1_000,
        think_us_max: 1_000_000,
        delay_us_min: 100,
        delay_us_max: 500,
        disk_us_max: 200,
        gossip_period_ms: 500,
        hint_period_ms: 500,
        anti_entropy_period_ms: 5_000,
        collect_period_ms: 200,
        memtable_bytes: 64 << 10,
        ..Options::default()
    }
}

/// Runs a cluster of at least nine nodes. At the end, the replicas of every key must agree, and must have every
/// acknowledged write.
pub fn measure(nodes: u64) -> Result<Measurement, Violation> {
    let mut world = World::new(options(nodes), false);
    // Chunks that are delayed at random would make the replacement longer in one run than in another.
    world.faults_enabled = false;
    world.begin()?;
    world.run_for(WARM_UP_US)?;
    let (leaver, newcomer) = (world.machines[REPLACED].id, world.machines[nodes as usize].id);
    let request = world.invitation().expect("one machine is not a founder");
    world.feed(OPERATED, Event::Admin { ticket: TICKET, request })?;
    wait_for(&mut world, "the candidate", |it| it.moves.layout.admission(newcomer) == Admission::Candidate)?;
    world.start_clients(u64::MAX);
    world.run_for(WARM_UP_US)?;

    let first_op = world.history.ops.len();
    world.traffic = Traffic::default();
    let [old, new] = [REPLACED, nodes as usize].map(|node| world.machines[node].member.clone());
    let request = world.commit(vec![Edit::Replace(old, new)]);
    world.feed(OPERATED, Event::Admin { ticket: TICKET, request })?;
    wait_for(&mut world, "the commit", |it| it.moves.layout.moving.is_some())?;
    world.kill(DOWN, "KI", None);
    world.run_for(HALF_US)?;
    world.boot(DOWN)?;
    world.run_for(HALF_US)?;
    let (traffic, ops) = (std::mem::take(&mut world.traffic), first_op..world.history.ops.len());

    world.ops_left = 0;
    wait_for(&mut world, "the clients", World::clients_are_done)?;
    wait_for(&mut world, "the replacement", |it| !it.moves.layout.has(leaver))?;
    wait_for(&mut world, "equal replicas", World::is_converged)?;
    for key in 0..world.history.keys.len() {
        properties::at_end(&world.history, &world.final_state(key))?;
    }
    let requests = ops.len();
    let acknowledged_writes =
        ops.filter(|op| world.is_write(*op) && world.history.ops[*op].acknowledged).count();
    Ok(Measurement { nodes, requests, acknowledged_writes, traffic })
}

fn wait_for(world: &mut World, what: &str, condition: impl Fn(&World) -> bool) -> Check {
    world.wait_until(WAIT_US_MAX, &condition)?;
    if condition(world) {
        return Ok(());
    }
    violated("C14", format!("timed out waiting for {what}\n{}", world.describe_transfers()))
}
