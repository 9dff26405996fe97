//! Connects the backup crate to a real cluster.

use crate::failure::Failure;
use bytes::Bytes;
use merganser_backup::{Cause, ChangedPage, Cluster, Keyspace, Listed, Listing, Page, Replicas, Summary};
use merganser_client::proto::{self, quorum};
use merganser_client::{Admin, Backups, Client, Error, Topology};
use prost::Message as _;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// In version 0 of the saved settings, a keyspace that merges at read has `conflict_log_ms` 0 also if nobody chose that.
const SETTINGS_VERSION: u32 = 1;

/// A cluster, reached through its gRPC API.
pub(super) struct Nodes {
    admin: Admin,
    pub(super) backups: Backups,
    pub(super) allows_unlawful_plugin: bool,
    /// The version of the settings that the nodes describe.
    pub(super) settings_version: u32,
    /// The copies that each restored keyspace gets, by its new name.
    pub(super) copies: BTreeMap<String, Vec<proto::Copies>>,
    /// The one datacenter to use, if any. Keyspaces without copies there are left out.
    pub(super) local: Option<Arc<Topology>>,
    mb_per_s: Option<u32>,
    /// When the bytes moved so far are within that rate.
    due: Cell<Instant>,
}

impl Nodes {
    pub(super) fn new(client: &Client, mb_per_s: Option<u32>) -> Nodes {
        let (admin, due) = (client.admin(), Cell::new(Instant::now()));
        Nodes {
            backups: admin.backups(),
            admin,
            allows_unlawful_plugin: false,
            settings_version: SETTINGS_VERSION,
            copies: BTreeMap::new(),
            local: None,
            mb_per_s,
            due,
        }
    }

    /// Returns the number of hints on the nodes that are up, unless one does not tell. Nodes that are not used, and
    /// hints for them, are left out.
    pub(super) async fn pending_hints(&self) -> Option<u64> {
        let is_used =
            |name: &str| self.local.as_ref().is_none_or(|local| local.members().any(|it| it.name == name));
        let nodes = self.admin.status().await.ok()?.nodes;
        let up =
            nodes.iter().filter(|node| node.link() != proto::node_status::Link::Down && is_used(&node.name));
        let asked = up.map(|node| self.admin.hints_of(&node.client_address));
        let replies = futures::future::try_join_all(asked).await.ok()?;
        let hints = replies.iter().flat_map(|reply| &reply.targets).filter(|hints| is_used(&hints.target));
        Some(hints.map(|hints| hints.count).sum())
    }

    /// Returns the names of the keyspaces that are left out because they have no copies in the datacenter.
    pub(super) async fn left_out(&self) -> Result<Vec<String>, merganser_client::Error> {
        let keyspaces = self.described("").await?.into_iter().filter(|it| self.is_left_out(it));
        Ok(keyspaces.filter_map(|it| Some(it.keyspace?.name)).collect())
    }

    async fn described(&self, name: &str) -> Result<Vec<proto::DescribedKeyspace>, merganser_client::Error> {
        match self.local {
            Some(_) => self.backups.describe_locally(name).await,
            None => self.backups.describe(name).await,
        }
    }

    fn is_left_out(&self, described: &proto::DescribedKeyspace) -> bool {
        let settings = described.keyspace.as_ref().and_then(|keyspace| keyspace.settings.as_ref());
        let (Some(local), Some(proto::KeyspaceSettings { copies, .. })) = (&self.local, settings) else {
            return false;
        };
        // A cluster of one datacenter does not list the copies.
        !copies.is_empty() && copies.iter().all(|copies| copies.datacenter != local.datacenter())
    }

    async fn pace(&self, message: &impl prost::Message) {
        let Some(mb_per_s) = self.mb_per_s else { return };
        let time = Duration::from_secs(message.encoded_len() as u64) / mb_per_s / (1 << 20);
        self.due.update(|due| due.max(Instant::now()) + time);
        tokio::time::sleep_until(self.due.get()).await;
    }

    /// Uploads a module unless the cluster has it, or a built-in one that has replaced it. A name that is in use keeps
    /// pointing to its present module.
    async fn provide_plugin(&self, name: &str, hash: &str, module: Bytes) -> Result<(), Cause> {
        if let Err(error) = self.admin.plugin(hash).await {
            if !matches!(error, Error::NotFound { .. }) {
                return Err(error.into());
            }
            let plugins = self.admin.plugins().await?;
            let is_taken = plugins.iter().any(|plugin| plugin.name == name);
            let name = if is_taken { format!("{name:.55}-{hash:.8}") } else { name.into() };
            self.admin.upload_plugin(&name, module, |_| {}).await?;
        }
        Ok(())
    }
}

fn quorum(replicas: Replicas) -> Option<proto::Quorum> {
    let kind = match replicas {
        Replicas::All => quorum::Kind::Level(quorum::Level::All.into()),
        Replicas::Majority => quorum::Kind::Level(quorum::Level::Quorum.into()),
        Replicas::LocalMajority => quorum::Kind::Level(quorum::Level::LocalQuorum.into()),
        Replicas::Count(count) => quorum::Kind::Replicas(count),
    };
    Some(proto::Quorum { kind: Some(kind), ..proto::Quorum::default() })
}

fn slot_range(range: proto::SlotRange) -> Result<(u16, u16), Cause> {
    match (u16::try_from(range.first), u16::try_from(range.last)) {
        (Ok(first), Ok(last)) if first <= last => Ok((first, last)),
        _ => Err("a node sent an invalid range of slots".into()),
    }
}

fn unless_empty(bytes: Bytes) -> Option<Bytes> {
    (!bytes.is_empty()).then_some(bytes)
}

/// Decodes a keyspace's settings. Those of a later release are refused, and not silently left out.
pub(super) fn settings(keyspace: &Keyspace) -> Result<proto::KeyspaceSettings, Failure> {
    let decode = |bytes: Vec<u8>| {
        proto::KeyspaceSettings::decode(&bytes[..]).ok().filter(|it| it.encoded_len() == bytes.len())
    };
    let mut settings = hex::decode(&keyspace.settings).ok().and_then(decode).ok_or_else(|| {
        Failure::new(
            "backup_format",
            "it has settings that this release does not know",
            "use a later release",
        )
    })?;
    if keyspace.settings_version == 0 && settings.merge() != proto::Merge::Write {
        settings.conflict_log_ms.take_if(|ms| *ms == 0);
    }
    Ok(settings)
}

impl Cluster for Nodes {
    fn now_ms(&self) -> u64 {
        super::now_ms()
    }

    async fn describe(&self, name: Option<&str>) -> Result<Vec<Keyspace>, Cause> {
        let convert = |described: proto::DescribedKeyspace| {
            let keyspace = described.keyspace?;
            let settings = keyspace.settings?;
            Some(Keyspace {
                name: keyspace.name,
                id: described.id,
                epoch: keyspace.policy_epoch,
                n: settings.n,
                w: settings.w,
                settings: hex::encode(settings.encode_to_vec()),
                settings_version: self.settings_version,
                plugin: unless_empty(keyspace.plugin_hash).map(hex::encode),
            })
        };
        let described = self.described(name.unwrap_or_default()).await?;
        Ok(described
            .into_iter()
            .filter(|described| !self.is_left_out(described))
            .map(convert)
            .collect::<Option<_>>()
            .ok_or("a keyspace came without settings")?)
    }

    async fn module(&self, hash: &str) -> Result<Bytes, Cause> {
        Ok(self.admin.download_plugin(hash).await?)
    }

    async fn list(&self, listing: &Listing<'_>, replicas: Replicas) -> Result<Page, Cause> {
        let Listing { keyspace, segments, segment, slots, page, digests_only } = listing.clone();
        let slots = slots.map(|(first, last)| proto::SlotRange { first: first.into(), last: last.into() });
        let (keyspace, page, read) = (keyspace.into(), page.unwrap_or_default(), quorum(replicas));
        let unthrottled = self.mb_per_s.is_some();
        let request = proto::ListStatesRequest {
            keyspace,
            segments,
            segment,
            page,
            read,
            digests_only,
            unthrottled,
            slots,
        };
        let reply = self.backups.list_states(request).await?;
        self.pace(&reply).await;
        let convert = |proto::ListedState { key, digest, expires_at_ms, state }| {
            let summary = Summary { digest: digest[..].try_into()?, expires_at_ms };
            Ok(Listed { key, summary, state: unless_empty(state) })
        };
        let items = reply.items.into_iter().map(convert).collect::<Result<_, Cause>>()?;
        Ok(Page { items, next: unless_empty(reply.next) })
    }

    async fn changed(
        &self,
        keyspace: &str,
        slots: (u16, u16),
        cursor: Option<Bytes>,
    ) -> Result<ChangedPage, Cause> {
        let request = proto::ListChangedRequest {
            keyspace: keyspace.into(),
            cursor: cursor.unwrap_or_default(),
            first_slot: slots.0.into(),
            last_slot: slots.1.into(),
            local: self.local.is_some(),
        };
        let reply = self.backups.list_changed(request).await?;
        self.pace(&reply).await;
        Ok(ChangedPage {
            keys: reply.keys,
            unknown: reply.unknown_slots.into_iter().map(slot_range).collect::<Result<_, Cause>>()?,
            unavailable: reply.unavailable_slots.into_iter().map(slot_range).collect::<Result<_, Cause>>()?,
            reason: reply.unknown_reason,
            cursor: unless_empty(reply.cursor),
            more: reply.more,
        })
    }

    async fn get(
        &self,
        keyspace: &str,
        keys: &[Bytes],
        replicas: Replicas,
    ) -> Result<Vec<Option<Bytes>>, Cause> {
        let request = proto::GetStatesRequest {
            keyspace: keyspace.into(),
            keys: keys.into(),
            read: quorum(replicas),
            unthrottled: self.mb_per_s.is_some(),
        };
        let reply = self.backups.get_states(request).await?;
        self.pace(&reply).await;
        Ok(reply.states.into_iter().map(unless_empty).collect())
    }

    async fn begin_restore(
        &self,
        keyspace: &Keyspace,
        module: Option<Bytes>,
        source: &str,
    ) -> Result<bool, Cause> {
        let mut settings = settings(keyspace)?;
        if settings.n != keyspace.n {
            // Zero selects a majority.
            (settings.n, settings.r, settings.w) = (keyspace.n, 0, 0);
        }
        settings.copies = self.copies.get(&keyspace.name).ok_or("the keyspace has no placement")?.clone();
        if let (Some((kind, name)), Some(hash)) = (settings.policy.split_once(':'), &keyspace.plugin) {
            if let Some(module) = module {
                self.provide_plugin(name, hash, module).await?;
            }
            settings.policy = format!("{kind}:{hash}");
        }
        let create = proto::CreateKeyspaceRequest {
            name: keyspace.name.clone(),
            settings: Some(settings),
            allow_unlawful_plugin: self.allows_unlawful_plugin,
        };
        let request = proto::BeginRestoreRequest {
            keyspace: Some(create),
            source: source.into(),
            policy_epoch: keyspace.epoch,
        };
        Ok(self.backups.begin_restore(request).await?.finished)
    }

    async fn import(
        &self,
        keyspace: &str,
        states: Vec<(Bytes, Bytes)>,
        replicas: Replicas,
    ) -> Result<(), Cause> {
        let items = states.into_iter().map(|(key, state)| proto::ImportedState { key, state }).collect();
        let request =
            proto::ImportStatesRequest { keyspace: keyspace.into(), items, write: quorum(replicas) };
        self.pace(&request).await;
        self.backups.import_states(request).await?;
        Ok(())
    }

    async fn finish_restore(&self, keyspace: &str, source: &str) -> Result<(), Cause> {
        let request = proto::FinishRestoreRequest { keyspace: keyspace.into(), source: source.into() };
        self.backups.finish_restore(request).await?;
        Ok(())
    }
}
