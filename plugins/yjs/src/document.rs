//! A decoded update. It may be a whole document or any part of one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use merganser_plugin_sdk::Rejection;

use crate::client::Client;
use crate::config::Config;
use crate::decode;
use crate::run::{Id, Run};

#[derive(Default)]
pub(crate) struct Document<'a> {
    pub(crate) clients: BTreeMap<u64, Client<'a>>,
}

impl<'a> Document<'a> {
    /// Decodes an update, and brings it into canonical form.
    pub(crate) fn read(update: &'a [u8], config: Config) -> Result<Self, Rejection> {
        let mut document = decode::update(update)?;
        for client in document.clients.values_mut() {
            client.normalize(config);
        }
        Ok(document)
    }

    /// Adds all of `other`. Returns the id of a client whose runs contradict each other, if there is one.
    pub(crate) fn join(&mut self, other: Document<'a>, config: Config) -> Option<u64> {
        let mut contradicting = None;
        for (id, client) in other.clients {
            match self.clients.entry(id) {
                Entry::Vacant(entry) => _ = entry.insert(client),
                Entry::Occupied(entry) => {
                    if entry.into_mut().join(client, config) {
                        contradicting = Some(id);
                    }
                }
            }
        }
        contradicting
    }

    /// Returns the run that contains `id`.
    pub(crate) fn find(&self, id: Id) -> Option<&Run<'a>> {
        let runs = &self.clients.get(&id.client)?.runs;
        let index = runs.partition_point(|run| run.clocks.end <= id.clock);
        runs.get(index).filter(|run| run.clocks.contains(&id.clock))
    }
}
