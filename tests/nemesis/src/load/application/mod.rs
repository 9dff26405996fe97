//! The load of `--load application`: users who edit documents, sets and counters through clients with default
//! settings, and record each edit in the ledger.

mod document;
mod editors;
mod shop;
mod user;

use super::{
    Shared,
    keyspaces::{COUNTERS, DOCUMENTS, SETS, Space},
    read_key,
};
use crate::{
    cluster::Cluster,
    history::Saw,
    ledger::{Change, FinalValue, Part},
    measure::Op,
};
use document::Document;
use merganser_client::{Client, Error, Quorum};
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;
use user::User;

/// What a user does again and again.
#[derive(Clone, Copy)]
enum Activity {
    SharedDocument,
    Cart,
    SecondTab,
    Order,
    Set,
    Counter,
}

/// Each activity with its number of users, and its percentage of the edits. A fault catches at most one request of
/// each user, so there are many slow users.
const ACTIVITIES: [(Activity, u32, u32); 6] = [
    (Activity::SharedDocument, 10, 25),
    (Activity::Cart, 20, 12),
    (Activity::SecondTab, 4, 2),
    (Activity::Order, 12, 8),
    (Activity::Set, 20, 13),
    (Activity::Counter, 24, 40),
];
/// Each client has its own opinion of the nodes' health, so several of them use both sides of a split at once.
const CLIENTS: usize = 8;
const SETS_AT_ONCE: u64 = 8;
/// One in this many members is never removed from its set.
const MEMBERS_KEPT: u64 = 4;

/// Starts all users, who together aim at `rate` edits per second until `stop` is set.
pub(crate) async fn start(
    tasks: &mut JoinSet<()>,
    shared: &Arc<Shared>,
    cluster: &Cluster,
    rate: u32,
) -> Result<(), Error> {
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(cluster.client().await?);
    }
    let clients: Arc<[Client]> = clients.into();
    for (activity, users, percent) in ACTIVITIES {
        let pause = Duration::from_secs(100) * users / (rate * percent);
        for _ in 0..users {
            tasks.spawn(repeat(User::new(Arc::clone(shared), Arc::clone(&clients), pause), activity));
        }
    }
    Ok(())
}

async fn repeat(user: User, activity: Activity) {
    while user.pause().await.is_some() {
        // An activity ends early, with `None`, if a step fails on which the next one depends.
        match activity {
            Activity::SharedDocument => editors::share_document(&user).await,
            Activity::Cart => shop::cart(&user).await,
            Activity::SecondTab => shop::second_tab(&user).await,
            Activity::Order => shop::order(&user).await,
            Activity::Set => add_and_remove(&user).await,
            Activity::Counter => increment(&user).await,
        };
    }
}

/// Adds a member to a shared set, and usually removes it again.
async fn add_and_remove(user: &User) -> Option<()> {
    let key = user.key(&SETS, format!("{}-{}", user.epoch(), rand::random_range(0..SETS_AT_ONCE)));
    let member = user.id();
    let add = key.keys.apply(&key.name, format!(r#"{{"add":"{member:016x}"}}"#));
    key.edit(Op::Apply, &[Change::add(member)], add).await?;
    if !member.is_multiple_of(MEMBERS_KEPT) {
        user.pause().await?;
        let remove = key.keys.apply(&key.name, format!(r#"{{"remove":"{member:016x}"}}"#));
        key.edit(Op::Apply, &[Change::Remove(Part::Item(member))], remove).await?;
    }
    Some(())
}

/// Increments the one counter of all users, which is so busy that it folds operations during a split.
async fn increment(user: &User) -> Option<()> {
    let key = user.key(&COUNTERS, user.epoch().to_string());
    key.edit(Op::Apply, &[Change::Increment], key.keys.apply(&key.name, "+1")).await.map(drop)
}

/// Reads a key from all its replicas, as the application sees it.
pub(crate) async fn final_value(client: &Client, space: &Space, key: &str) -> Result<FinalValue, Error> {
    if *space == DOCUMENTS {
        let entry = client.keyspace(space.name).with_read(Quorum::All).get(key).await?;
        return Ok(match entry.value() {
            Ok(Some(value)) => FinalValue::Parts(Document::parse(value)?.parts()),
            Ok(None) => FinalValue::Parts(Vec::new()),
            Err(error) => FinalValue::Unresolved(error.what()),
        });
    }
    Ok(match read_key(client, space, key, Quorum::All).await?.saw {
        Saw::Count(count) => FinalValue::Count(count),
        Saw::Elements(ids) => FinalValue::Parts(ids.into_iter().map(|id| (Part::Item(id), id)).collect()),
        Saw::Versions(_) => unreachable!("the application's other keyspaces hold replicated types"),
    })
}
