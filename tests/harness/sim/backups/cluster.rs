//! Takes the place of the client and the `Backups` service: each call goes to a random node, and is retried.

use super::{Stage, TICKETS, codec};
use crate::sim::machine::EPOCH_MS;
use bytes::Bytes;
use merganser_backup::{Cause, Cluster, Keyspace, Listed, Listing, Page, Replicas, Summary};
use merganser_core::base::id::ClientTicket;
use merganser_core::model::catalog::{Change, KeyspaceEntry, Restore};
use merganser_core::model::request::{
    KeyExport, Level, Operation, Outcome, Request, Scan, Segment, Show, Want,
};
use merganser_core::protocol::admin::{AdminReply, AdminRequest};
use merganser_core::protocol::event::Event;

const ATTEMPTS_MAX: usize = 2;

/// Returns what an accurate clock shows at a simulated time.
pub(super) fn unix_ms(now_us: u64) -> u64 {
    EPOCH_MS + now_us / 1_000
}

fn level(replicas: Replicas) -> Level {
    match replicas {
        Replicas::All => Level::All,
        Replicas::Majority => Level::Quorum,
        Replicas::LocalMajority => Level::LocalQuorum,
        Replicas::Count(count) => Level::Count(count),
    }
}

impl Stage<'_> {
    pub(super) fn any_node(&self) -> usize {
        let world = self.world();
        let members =
            Vec::from_iter((0..world.machines.len()).filter(|node| !world.machines[*node].is_outside));
        members[self.below(members.len() as u64) as usize]
    }

    fn timeout_ms(&self) -> u64 {
        if self.world().faults_enabled { 150 } else { 5_000 }
    }

    /// Sends an event to a node, and waits for its reply or for twice the timeout.
    async fn exchange(&self, node: usize, event: impl FnOnce(ClientTicket) -> Event) -> ClientTicket {
        let (timeout_ms, ticket) = (self.timeout_ms(), ClientTicket(TICKETS + self.world().backups.requests));
        let end_us = self.world().now_us + 2_000 * timeout_ms;
        self.world().backups.requests += 1;
        self.world().schedule_event(node, 1_000, event(ticket));
        self.until(|world| {
            let is_answered = world.backups.outcomes.contains_key(&ticket)
                || world.backups.admin_replies.contains_key(&ticket);
            is_answered || world.now_us >= end_us || world.machines[node].process.is_none()
        })
        .await;
        ticket
    }

    pub(super) fn request(&self, keyspace: &str, key: &Bytes, level: Level, operation: Operation) -> Request {
        let timeout_ms = self.timeout_ms();
        Request {
            keyspace: keyspace.into(),
            key: key.clone(),
            ..self.world().request(0, level, timeout_ms, operation)
        }
    }

    pub(super) async fn send_to(&self, node: usize, request: Request) -> Result<Outcome, Cause> {
        let ticket = self.exchange(node, |ticket| Event::Client { ticket, request }).await;
        match self.world().backups.outcomes.remove(&ticket).ok_or("no reply")? {
            Outcome::Failed(problem) => Err(problem.into()),
            outcome => Ok(outcome),
        }
    }

    pub(super) async fn send(&self, request: Request) -> Result<Outcome, Cause> {
        for _ in 1..ATTEMPTS_MAX {
            if let Ok(outcome) = self.send_to(self.any_node(), request.clone()).await {
                return Ok(outcome);
            }
        }
        self.send_to(self.any_node(), request).await
    }

    async fn administer(&self, request: AdminRequest) -> Result<(), Cause> {
        let ticket = self.exchange(self.any_node(), |ticket| Event::Admin { ticket, request }).await;
        match self.world().backups.admin_replies.remove(&ticket).ok_or("no reply")? {
            AdminReply::Failed(problem) => Err(problem.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn update(&self, name: &str, change: Change) -> Result<(), Cause> {
        self.administer(AdminRequest::UpdateKeyspace { name: name.into(), change, if_revision: None }).await
    }

    /// Returns a keyspace according to the running node with the newest metadata.
    pub(super) fn entry(&self, name: &str) -> Option<KeyspaceEntry> {
        self.world().newest_metadata()?.catalog.keyspaces.get(name).cloned()
    }
}

impl Cluster for Stage<'_> {
    fn now_ms(&self) -> u64 {
        unix_ms(self.world().now_us)
    }

    async fn describe(&self, name: Option<&str>) -> Result<Vec<Keyspace>, Cause> {
        let names = Vec::from_iter(self.world().first.catalog.keyspaces.keys().cloned());
        let describe = |name: &String| {
            let KeyspaceEntry { name, id, epoch, settings, .. } =
                self.entry(name).ok_or("no node answers")?;
            let (n, w, known) = (settings.n, settings.w, &mut self.world().backups.settings);
            known.push(settings);
            // The simulator's plugins are built in, and have no modules.
            Ok(Keyspace {
                name,
                id: id.0,
                epoch,
                n,
                w,
                settings: (known.len() - 1).to_string(),
                plugin: None,
            })
        };
        names.iter().filter(|known| name.is_none_or(|name| name == *known)).map(describe).collect()
    }

    async fn module(&self, hash: &str) -> Result<Bytes, Cause> {
        Err(format!("there is no module {hash}").into())
    }

    async fn list(&self, listing: &Listing<'_>, replicas: Replicas) -> Result<Page, Cause> {
        let scan = Scan {
            segment: Segment { index: listing.segment, count: listing.segments },
            limit: 1 + self.below(6) as u32,
            show: if listing.digests_only { Show::Digests } else { Show::States { bytes_max: 2_000 } },
            page: listing.page.clone(),
            ..Scan::default()
        };
        let request = self.request(listing.keyspace, &Bytes::new(), level(replicas), Operation::Scan(scan));
        let Outcome::Scanned(reply) = self.send(request).await? else { panic!("a scan returns a page") };
        let listed = |KeyExport { key, digest, expires_at, record }| Listed {
            key,
            summary: Summary { digest: digest.0, expires_at_ms: expires_at.map(|at| at.0) },
            state: record.as_ref().map(codec::encode),
        };
        Ok(Page { items: reply.states.into_iter().map(listed).collect(), next: reply.next })
    }

    async fn get(
        &self,
        keyspace: &str,
        keys: &[Bytes],
        replicas: Replicas,
    ) -> Result<Vec<Option<Bytes>>, Cause> {
        let mut states = Vec::new();
        for key in keys.iter().take(2) {
            let get = Operation::Get { want: Want::State, at_least: Vec::new() };
            let outcome = self.send(self.request(keyspace, key, level(replicas), get)).await?;
            let Outcome::Got(mut reply) = outcome else { panic!("a get returns siblings") };
            states.push(reply.siblings.pop().and_then(|sibling| sibling.content));
        }
        Ok(states)
    }

    async fn begin_restore(
        &self,
        keyspace: &Keyspace,
        _: Option<Bytes>,
        source: &str,
    ) -> Result<bool, Cause> {
        if let Some(restore) = self.entry(&keyspace.name).and_then(|entry| entry.settings.restore) {
            return Ok(restore.is_complete);
        }
        let mut settings = self.world().backups.settings[keyspace.settings.parse::<usize>()?].clone();
        settings.restore = Some(Restore { source: source.into(), epoch: keyspace.epoch, is_complete: false });
        let create = AdminRequest::CreateKeyspace {
            name: keyspace.name.clone(),
            settings,
            allow_unlawful_plugin: false,
        };
        self.administer(create).await.map(|()| false)
    }

    async fn import(
        &self,
        keyspace: &str,
        states: Vec<(Bytes, Bytes)>,
        replicas: Replicas,
    ) -> Result<(), Cause> {
        let import = |(key, state): &(Bytes, Bytes)| {
            let record = codec::decode(state).expect("a valid state");
            self.send(self.request(keyspace, key, level(replicas), Operation::Import { record }))
        };
        futures::future::try_join_all(states.iter().map(import)).await.map(drop)
    }

    async fn finish_restore(&self, keyspace: &str, _: &str) -> Result<(), Cause> {
        self.update(keyspace, Change { finish_restore: true, ..Change::default() }).await
    }
}
