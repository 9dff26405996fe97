//! One interface to the clients of all compared systems.

use super::{etcd, redis};
use crate::cluster::Cluster;
use anyhow::Result;
use bytes::Bytes;
use merganser_client::{Client, Context, Keyspace, proto as v1};
use merganser_load::keyspace::create_named_keyspace;
use std::{cell::RefCell, collections::HashMap, rc::Rc};

/// A client with one request in flight.
pub(super) enum Connection {
    Merganser(Writer),
    Etcd(etcd::Etcd),
    Swapper(etcd::Swapper),
    Persistent(etcd::Persistent),
    Redis(redis::Redis),
}

impl Connection {
    pub(super) async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        match self {
            Connection::Merganser(writer) => writer.put(key, value).await,
            Connection::Etcd(etcd) => etcd.put(key, value).await,
            Connection::Swapper(swapper) => swapper.put(key, value).await,
            Connection::Persistent(persistent) => persistent.put(key, value).await,
            Connection::Redis(redis) => redis.put(key, &value).await,
        }
    }

    /// Returns the length of the key's value.
    pub(super) async fn get(&mut self, key: &[u8]) -> Result<usize> {
        match self {
            Connection::Merganser(writer) => {
                Ok(writer.keyspace.get(key).await?.value()?.map_or(0, Bytes::len))
            }
            Connection::Etcd(etcd)
            | Connection::Swapper(etcd::Swapper { etcd, .. })
            | Connection::Persistent(etcd::Persistent(etcd)) => etcd.get(key).await,
            Connection::Redis(redis) => redis.get(key).await,
        }
    }
}

/// A client of Merganser that puts each key with the context of its last put.
pub(super) struct Writer {
    keyspace: Keyspace,
    contexts: Rc<RefCell<HashMap<Vec<u8>, Context>>>,
}

impl Writer {
    /// Returns writers that share their contexts, and are spread over `keyspaces`.
    pub(super) fn several(keyspaces: &[Keyspace], count: usize) -> Vec<Writer> {
        let contexts = Rc::new(RefCell::new(HashMap::new()));
        let writer =
            |keyspace: &Keyspace| Writer { keyspace: keyspace.clone(), contexts: Rc::clone(&contexts) };
        keyspaces.iter().cycle().take(count).map(writer).collect()
    }

    async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        let last = self.contexts.borrow().get(key).cloned();
        let written = match &last {
            Some(context) => self.keyspace.put(key, value, context).await?,
            None => self.keyspace.put_blind(key, value).await?,
        };
        self.contexts.borrow_mut().insert(key.to_vec(), written.context);
        Ok(())
    }
}

/// Creates a keyspace with this policy, and returns a client for it. Both have default settings.
pub(super) async fn keyspace(cluster: &Cluster, policy: &str) -> Result<Keyspace> {
    let name = format!("compare-{policy}");
    let settings = v1::KeyspaceSettings { policy: policy.into(), ..Default::default() };
    create_named_keyspace(&cluster.client, &name, settings).await?;
    Ok(Client::builder().in_flight_max(usize::MAX).connect(cluster.addresses()).await?.keyspace(&name))
}

/// Returns a client for each node that behaves like a stock stub: it makes unary calls, all to that node.
pub(super) async fn stubs(cluster: &Cluster, name: &str) -> Result<Vec<Keyspace>> {
    let mut keyspaces = Vec::new();
    for address in cluster.addresses() {
        let builder = Client::builder().pipelined(false).follow_topology(false);
        keyspaces.push(builder.connect([address]).await?.keyspace(name));
    }
    Ok(keyspaces)
}
