//! Counts the long polls that each user has at this node, so that others find room for theirs.
//!
//! One user may fill the node. Beyond that, core keeps a reserve, which only the first few polls of each user may take.

use crate::services::messages::problem;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

const RETRY_AFTER_MS: u32 = 1_000;
/// How many watch requests of each user may use the reserve.
pub(super) const RESERVED_WATCHES: u32 = 256;
/// How many feed requests of each user may use the reserve.
pub(super) const RESERVED_FEEDS: u32 = 64;

pub(super) struct Quota {
    /// The name of the setting that holds `limit`.
    setting: &'static str,
    limit: u32,
    reserved: u32,
    by_user: Mutex<BTreeMap<String, u32>>,
}

/// Counts one poll until it is dropped.
pub(super) struct Permit {
    quota: Arc<Quota>,
    user: String,
    pub(super) may_use_reserve: bool,
}

impl Quota {
    pub(super) fn new(setting: &'static str, limit: u32, reserved: u32) -> Arc<Quota> {
        Arc::new(Quota { setting, limit, reserved, by_user: Mutex::default() })
    }

    pub(super) fn acquire(self: &Arc<Quota>, user: String) -> Result<Permit, Status> {
        let mut by_user = self.by_user.lock();
        let count = by_user.entry(user.clone()).or_default();
        if *count >= self.limit {
            let message = format!("this user has reached `{}` ({}) at this node", self.setting, self.limit);
            return Err(problem::overloaded(&message, RETRY_AFTER_MS));
        }
        *count += 1;
        Ok(Permit { quota: Arc::clone(self), user, may_use_reserve: *count <= self.reserved })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut by_user = self.quota.by_user.lock();
        match by_user.get_mut(&self.user) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(by_user.remove(&self.user)),
        }
    }
}
