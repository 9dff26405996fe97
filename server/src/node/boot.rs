//! Builds the core `Node` from an open database: loads the node's identity and its copy of the cluster
//! metadata, or reports why the disk must not be used.

use crate::base::config::{Config, Member};
use crate::base::error::{Error, unknown_format};
use crate::base::{owner, restored};
use crate::node::{migrate, resolve, store};
use bytes::Bytes;
use merganser_core::Node;
use merganser_core::base::id::{DiskId, NodeId};
use merganser_core::base::ring::PlanVersion;
use merganser_core::model::boot;
use merganser_core::model::config::Config as CoreConfig;
use merganser_core::model::layout::{Layout, Ledger};
use merganser_core::model::storage_key;
use merganser_core::protocol::event::Record;
use merganser_storage::{Db, Durability};
use rand::RngExt;
use rand::rngs::StdRng;

/// Reads the node's identity and cluster metadata, and returns a node that has not started yet. The updated
/// identity is synced before anything is served.
pub(crate) fn boot(config: &mut Config, db: &Db, random: &mut StdRng) -> Result<Node, Error> {
    let (identity, _) = own_record(config, db, storage_key::identity(), "the node identity")?;
    let (mut identity, _) =
        boot::begin(identity.as_ref(), &owner::of(config), random.random(), random.random())
            .map_err(|refusal| owner::refused(config, &refusal))?;
    migrate::run(config, db, &identity)?;
    let (metadata, metadata_is_lost) = own_record(config, db, storage_key::metadata(), "the catalog")?;
    let (journal, journal_is_lost) = own_record(config, db, storage_key::journal(), "the catalog")?;
    let (members, catalog_is_lost) = (config.core_members(), metadata_is_lost || journal_is_lost);
    let ledger = match catalog_is_lost {
        // Consensus votes may be lost, so this node votes under a new disk id once the others have recorded
        // it.
        true => Ledger::open(None, None, &members, DiskId(random.random())),
        false => Ledger::open(metadata.map(|it| it.body), journal.map(|it| it.body), &members, identity.disk),
    };
    let ledger = ledger.map_err(|error| Error::Damaged { what: "the catalog", reason: error.to_string() })?;
    let (finalized, protocol) = (ledger.metadata().catalog.protocol(), config.protocol());
    if finalized > protocol {
        return Err(Error::TooOld { finalized, speaks: protocol });
    }
    follow_layout(config, &ledger.metadata().layout)?;
    let is_restored = restored::is_marked(&config.storage.dir);
    if is_restored {
        identity.restore(random.random(), random.random());
        tracing::warn!("the data directory is a restored copy; its keys are merged with the other replicas");
    }
    db.write(vec![store::op(identity.op(false))], Durability::Sync)?;
    if is_restored {
        restored::unmark(&config.storage.dir)?;
    }
    let incarnation = identity.incarnation;
    tracing::info!(
        node = config.node.name,
        disk = ?identity.disk,
        boots = identity.boots,
        actor = ?incarnation.actor,
        issued = incarnation.issued,
        "booted"
    );
    let limits = &config.limits;
    let this = NodeId::from_name(&config.node.name);
    // Until the cluster has context keys, contexts are signed with the oldest secret, which all nodes hold.
    let secret = config.cluster.secret.each().last().unwrap_or_default();
    let core = CoreConfig {
        built_in: resolve::built_in(),
        replaced: resolve::replaced(),
        interim: resolve::interim(),
        built_in_compiled: false,
        size_checking: resolve::size_checking(),
        timeout_ms: limits.timeout_ms,
        timeout_ms_max: limits.timeout_ms_max,
        hedge_ms: limits.hedge_ms,
        address: config.this_member()?.peer_address.clone(),
        cluster: config.cluster.name.clone(),
        fresh_secret: random.random(),
        protocol,
        invited_at: config.node.invited_at,
        transfer_bytes_per_s: config.repair.transfer_mb_per_s << 20,
        arc_bytes_max: config.repair.arc_mb << 20,
        gossip_period_ms: limits.gossip_period_ms,
        change_log_percent: config.storage.change_log_percent,
        gc_marker_bytes: (config.repair.gc_marker_mb << 20) as usize,
        forget_ms: config.repair.forget_h * 3_600_000,
        collect_period_ms: config.repair.collect_period_ms,
        gc_marker_ms: config.repair.grave_s * 1_000,
        hint_bytes_max: config.repair.hint_mb << 20,
        hint_age_ms_max: config.repair.hint_h * 3_600_000,
        hint_rate_bytes_per_s: config.repair.mb_per_s << 20,
        anti_entropy_period_ms: config.repair.period_ms,
        repair_bytes_per_s: config.repair.mb_per_s << 20,
        scrub_period_ms: config.repair.scrub_period_h * 3_600_000,
        scrub_bytes_per_s: config.repair.scrub_mb_per_s << 20,
        cost_in_flight_max: limits.in_flight_mb << 20,
        // Writing this much again costs less than merging parts on each read.
        rewritten_bytes_max: 2 << 10,
        view_cache_bytes: (limits.view_cache_mb << 20) as usize,
        base_cache_bytes: (limits.base_cache_mb << 20) as usize,
        write_back_keys_max: limits.write_back_keys as usize,
        in_flight_max: limits.in_flight as usize,
        ..CoreConfig::new(this, config.core_members(), secret.as_bytes().to_vec())
    };
    let mut node = Node::new(core, identity, ledger, random.random());
    if let (Some(record), _) = own_record(config, db, storage_key::inherited(), "the catalog")? {
        let inherited = merganser_core::protocol::migrate::inherited(record);
        node.inherit(inherited.map_err(|error| unknown_format(config, error))?);
    }
    if catalog_is_lost {
        node.lacks_catalog();
    }
    Ok(node)
}

/// Reads one of the node's own records, and returns whether it was lost to corruption. A loss is tolerated if
/// there are other members: they also have the metadata, and the identity can be replaced. On a single node
/// it is an error.
fn own_record(
    config: &Config,
    db: &Db,
    key: Bytes,
    what: &'static str,
) -> Result<(Option<Record>, bool), Error> {
    match db.get(&key) {
        Ok(record) => Ok((record.map(store::to_core), false)),
        Err(merganser_storage::Error::Corruption { .. }) if config.cluster.members.len() > 1 => {
            tracing::error!(what, "own_record_damaged");
            Ok((None, true))
        }
        Err(error @ merganser_storage::Error::Corruption { .. }) => {
            Err(Error::Damaged { what, reason: error.to_string() })
        }
        Err(error) => Err(error.into()),
    }
}

/// Replaces the configured datacenters, zones, weights and vnodes with those of the stored layout, because that
/// determines where keys are. Addresses still come from the configuration, so it must list the same members.
/// After the first membership change, only the layout defines the members.
fn follow_layout(config: &mut Config, layout: &Layout) -> Result<(), Error> {
    if layout.plan != PlanVersion::FIRST || config.node.invited_at.is_some() {
        return Ok(());
    }
    let configured = Layout::first(&config.core_members(), layout.tokens);
    if !configured.nodes().eq(layout.nodes()) {
        return Err(Error::OtherMembers {
            stored: layout.members.iter().map(|member| member.name.clone()).collect(),
        });
    }
    if configured.members != layout.members {
        tracing::warn!(
            "the configured datacenters, zones, weights or vnodes differ from the stored layout and are ignored"
        );
    }
    for stored in &layout.members {
        config.cluster.vnodes = stored.ring.vnodes;
        for member in config.cluster.members.iter_mut().filter(|member| member.name == stored.name) {
            (member.zone, member.weight) = (stored.ring.zone.clone(), stored.ring.weight);
            member.datacenter = Member::datacenter_text(stored.ring.datacenter);
        }
    }
    Ok(())
}
