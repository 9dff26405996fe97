//! One interface to the clients of all compared systems.

use super::{etcd, redis};
use crate::cluster::{Cluster, create_named_keyspace};
use anyhow::Result;
use bytes::Bytes;
use merganser_client::{Client, Context, Keyspace, proto as v1};
use std::collections::HashMap;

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
    contexts: HashMap<Vec<u8>, Context>,
}

impl Writer {
    pub(super) fn several(keyspace: &Keyspace, count: usize) -> Vec<Writer> {
        (0..count).map(|_| Writer { keyspace: keyspace.clone(), contexts: HashMap::new() }).collect()
    }

    async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        let written = match self.contexts.get(key) {
            Some(context) => self.keyspace.put(key, value, context).await?,
            None => self.keyspace.put_blind(key, value).await?,
        };
        self.contexts.insert(key.to_vec(), written.context);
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
