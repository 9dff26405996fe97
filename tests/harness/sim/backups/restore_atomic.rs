//! Restores the atomic keyspace under faults, and then reads and writes each of its keys (C50).

use super::restore::EXTEND_TTL_MS;
use super::store::{Contents, decoded};
use super::{RESTORED, Stage};
use crate::history::History;
use crate::properties::c50_chosen_values::on_restored;
use crate::properties::{Check, Violation};
use crate::sim::workload::ATOMIC_NAME;
use bytes::Bytes;
use merganser_backup::{Replicas, Restore};
use merganser_core::model::request::{Basis, Level, MergeOptions, Operation, Outcome, Want};
use merganser_core::model::version::KeyState;

impl Stage<'_> {
    pub(super) async fn restore_atomic_keys(&self) -> Check {
        let contents @ Contents { manifest, states } = &self.choose_backup(ATOMIC_NAME).await?;
        let saved = contents.keyspace(ATOMIC_NAME).expect("the chosen backup has it");
        self.world().resume_faults();
        let replicas = if self.below(2) == 0 { Replicas::Majority } else { Replicas::All };
        let (name, n, extend_ttl_ms) = (RESTORED, saved.keyspace.n, EXTEND_TTL_MS);
        self.restore(&Restore { manifest, saved, name, n, copies: None, extend_ttl_ms, replicas }).await?;
        self.world().heal()?;
        let keys = self.world().atomic.keys.clone();
        for key in &keys {
            let expected = match states.get(&(ATOMIC_NAME.to_owned(), key.clone())).map(decoded) {
                Some(KeyState::Atomic(state)) => {
                    state.value().and_then(|(_, it)| it.content.value().cloned())
                }
                _ => None,
            };
            let (found, context) = self.get_restored(key).await?;
            on_restored(key, expected.as_ref(), found.as_ref())?;
            let value = Bytes::from_static(b"after the restore");
            let put = Operation::Put {
                value: value.clone(),
                content_type: None,
                basis: Basis::Unchanged(context),
                request_id: History::request_id(0),
                ttl_ms: None,
                base: None,
                merge: MergeOptions::default(),
            };
            self.send_restored("a put", key, put).await?;
            self.world().count("write to a restored atomic key");
            on_restored(key, Some(&value), self.get_restored(key).await?.0.as_ref())?;
        }
        Ok(())
    }

    /// Returns the value of a restored key, and its context.
    async fn get_restored(&self, key: &Bytes) -> Result<(Option<Bytes>, Bytes), Violation> {
        let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
        let Outcome::Got(mut reply) = self.send_restored("a get", key, get).await? else {
            panic!("a get returns siblings")
        };
        Ok((reply.siblings.pop().and_then(|sibling| sibling.content), reply.context))
    }

    async fn send_restored(
        &self,
        what: &str,
        key: &Bytes,
        operation: Operation,
    ) -> Result<Outcome, Violation> {
        let request = self.request(RESTORED, key, Level::Keyspace, operation);
        let sent = self.insist(what, async || self.send_to(self.any_node(), request.clone()).await).await;
        sent.map_err(|violation| Violation { property: "C50", ..violation })
    }
}
