//! Takes the place of the client and the `Backups` service: each call goes to a random node, and is retried.

use super::{Stage, TICKETS, codec};
use crate::sim::machine::EPOCH_MS;
use bytes::Bytes;
use merganser_backup::{Cause, ChangedPage, Cluster, Keyspace, Listed, Listing, Page, Replicas, Summary};
use merganser_core::base::id::ClientTicket;
use merganser_core::base::ring::{Datacenter, Slot};
use merganser_core::model::catalog::{Change, KeyspaceEntry, Restore};
use merganser_core::model::request::{
    BackupScope, Changes, KeyExport, Level, Operation, Outcome, Request, Scan, Segment, Show, UnknownSlots,
    Want,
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

impl<'w> Stage<'w> {
    /// Returns a connection to the nodes of one datacenter, or of all.
    pub(super) fn connect(&self, local: Option<Datacenter>) -> Connection<'_, 'w> {
        Connection { stage: self, local }
    }

    pub(super) fn any_node(&self) -> usize {
        self.connect(None).any_node().expect("there is a member")
    }

    fn timeout_ms(&self) -> u64 {
        let world = self.world();
        if world.faults_enabled { 150 + 6 * world.options.wan_ms } else { 5_000 }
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

/// One command's view of the cluster.
pub(super) struct Connection<'a, 'w> {
    stage: &'a Stage<'w>,
    /// The one datacenter to use, if any. Keyspaces without copies there are left out.
    local: Option<Datacenter>,
}

impl Connection<'_, '_> {
    fn any_node(&self) -> Option<usize> {
        let world = self.stage.world();
        let (machines, destroyed) = (&world.machines, &world.disaster.destroyed);
        let is_usable = |node: &usize| {
            !machines[*node].is_outside
                && !destroyed.contains(node)
                && self.local.is_none_or(|local| local == machines[*node].datacenter)
        };
        let nodes = Vec::from_iter((0..machines.len()).filter(is_usable));
        (!nodes.is_empty()).then(|| nodes[self.stage.below(nodes.len() as u64) as usize])
    }

    /// Returns the level that a node's `Backups` service puts in place of a request's, if any.
    fn adjusted_level(&self, node: usize, request: &Request) -> Option<Level> {
        let world = self.stage.world();
        let metadata = world.machines[node].process.as_ref()?.node.metadata();
        let settings = &metadata.catalog.keyspaces.get(&request.keyspace)?.settings;
        metadata.layout.copies_may_differ_from_n().then(|| request.level.across_datacenters(settings))
    }

    pub(super) async fn send(&self, request: Request) -> Result<Outcome, Cause> {
        let attempt = async || {
            let node = self.any_node().ok_or("the datacenter has no members")?;
            let level = self.adjusted_level(node, &request).unwrap_or(request.level);
            self.stage.send_to(node, Request { level, ..request.clone() }).await
        };
        for _ in 1..ATTEMPTS_MAX {
            if let Ok(outcome) = attempt().await {
                return Ok(outcome);
            }
        }
        attempt().await
    }

    fn is_left_out(&self, keyspace: &str) -> bool {
        let copies = |local| Some(self.stage.entry(keyspace)?.settings.replication_factor().copies_in(local));
        KeyspaceEntry::is_log_name(keyspace) || self.local.and_then(copies) == Some(0)
    }
}

impl Cluster for Connection<'_, '_> {
    fn now_ms(&self) -> u64 {
        unix_ms(self.stage.world().now_us)
    }

    async fn describe(&self, name: Option<&str>) -> Result<Vec<Keyspace>, Cause> {
        let names = Vec::from_iter(self.stage.world().first.catalog.keyspaces.keys().cloned());
        let describe = |name: &String| {
            let KeyspaceEntry { name, id, epoch, settings, .. } =
                self.stage.entry(name).ok_or("no node answers")?;
            let (n, w, known) = (settings.n, settings.w, &mut self.stage.world().backups.settings);
            known.push(settings);
            // The simulator's plugins are built in, and have no modules.
            Ok(Keyspace {
                name,
                id: id.0,
                epoch,
                n,
                w,
                settings: (known.len() - 1).to_string(),
                settings_version: 0,
                plugin: None,
            })
        };
        let is_wanted = |known: &&String| name.is_none_or(|name| name == *known) && !self.is_left_out(known);
        names.iter().filter(is_wanted).map(describe).collect()
    }

    async fn module(&self, hash: &str) -> Result<Bytes, Cause> {
        Err(format!("there is no module {hash}").into())
    }

    async fn list(&self, listing: &Listing<'_>, replicas: Replicas) -> Result<Page, Cause> {
        let scan = Scan {
            segment: Segment { index: listing.segment, count: listing.segments },
            slots: listing.slots.map(|(first, last)| (Slot(first), Slot(last))),
            limit: 1 + self.stage.below(6) as u32,
            show: if listing.digests_only { Show::Digests } else { Show::States { bytes_max: 2_000 } },
            page: listing.page.clone(),
            ..Scan::default()
        };
        let request =
            self.stage.request(listing.keyspace, &Bytes::new(), level(replicas), Operation::Scan(scan));
        let Outcome::Scanned(reply) = self.send(request).await? else { panic!("a scan returns a page") };
        let listed = |KeyExport { key, digest, expires_at, record }| Listed {
            key,
            summary: Summary { digest: digest.0, expires_at_ms: expires_at.map(|at| at.0) },
            state: record.as_ref().map(codec::encode),
        };
        Ok(Page { items: reply.states.into_iter().map(listed).collect(), next: reply.next })
    }

    async fn changed(
        &self,
        keyspace: &str,
        slots: (u16, u16),
        cursor: Option<Bytes>,
    ) -> Result<ChangedPage, Cause> {
        if self.stage.world().options.feed_ms == 0 {
            return Err("this run has no change feeds".into());
        }
        let scope = BackupScope { slots: (Slot(slots.0), Slot(slots.1)), is_local: self.local.is_some() };
        let changes = Changes {
            cursor: cursor.unwrap_or_default(),
            limit: 1 + self.stage.below(64) as u32,
            backup: Some(scope),
            ..Changes::default()
        };
        let request =
            self.stage.request(keyspace, &Bytes::new(), Level::Keyspace, Operation::Changes(changes));
        let Outcome::Changes(reply) = self.send(request).await? else { panic!("a feed returns changes") };
        if reply.reset.is_none() {
            self.stage.world().count("backup follows the logs");
        }
        let range = |it: &UnknownSlots| (it.first.0, it.last.0);
        Ok(ChangedPage {
            keys: reply.items.into_iter().map(|item| item.key).collect(),
            unknown: reply.unknown.iter().map(range).collect(),
            unavailable: reply.unknown.iter().filter(|it| it.is_unavailable).map(range).collect(),
            reason: reply.reset.map(|cause| cause.to_string()).unwrap_or_default(),
            cursor: Some(reply.cursor).filter(|it| !it.is_empty()),
            more: reply.more,
        })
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
            let outcome = self.send(self.stage.request(keyspace, key, level(replicas), get)).await?;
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
        if let Some(restore) = self.stage.entry(&keyspace.name).and_then(|entry| entry.settings.restore) {
            return Ok(restore.is_complete);
        }
        let mut settings = self.stage.world().backups.settings[keyspace.settings.parse::<usize>()?].clone();
        let layout = self.stage.world().newest_metadata().ok_or("no node answers")?.layout.clone();
        let has_room = |(datacenter, n): (Datacenter, u32)| {
            let holders =
                layout.members.iter().filter(|it| it.ring.datacenter == datacenter && it.ring.weight > 0.0);
            n as usize <= holders.count()
        };
        settings.copies = Some(settings.replication_factor()).filter(|it| it.iter().all(has_room));
        settings.restore = Some(Restore { source: source.into(), epoch: keyspace.epoch, is_complete: false });
        let create = AdminRequest::CreateKeyspace {
            name: keyspace.name.clone(),
            settings,
            allow_unlawful_plugin: false,
        };
        self.stage.administer(create).await.map(|()| false)
    }

    async fn import(
        &self,
        keyspace: &str,
        states: Vec<(Bytes, Bytes)>,
        replicas: Replicas,
    ) -> Result<(), Cause> {
        let import = |(key, state): &(Bytes, Bytes)| {
            let record = codec::decode(state).expect("a valid state");
            self.send(self.stage.request(keyspace, key, level(replicas), Operation::Import { record }))
        };
        futures::future::try_join_all(states.iter().map(import)).await.map(drop)
    }

    async fn finish_restore(&self, keyspace: &str, _: &str) -> Result<(), Cause> {
        self.stage.update(keyspace, Change { finish_restore: true, ..Change::default() }).await
    }
}
