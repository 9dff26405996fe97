//! A lease for which several clients contend. At most one may hold it, and each holder has a greater token.

use super::ledger::{Ledger, increment};
use anyhow::Result;
use merganser_client::{Keyspace, Lease, Revision};
use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::Duration,
};

const TTL: Duration = Duration::from_secs(5);
/// Long enough for two renewals.
const HOLD: Duration = Duration::from_millis(2_500);

pub(super) struct Leases {
    keys: Keyspace,
    holder: RefCell<Weak<Lease>>,
    token: Cell<Option<Revision>>,
    pub(super) granted: Cell<u64>,
}

impl Leases {
    pub(super) fn new(keys: Keyspace) -> Leases {
        Leases { keys, holder: RefCell::default(), token: Cell::new(None), granted: Cell::new(0) }
    }

    /// Waits for the lease, holds it for a while, and releases it.
    pub(super) async fn hold(&self, contender: usize, ledger: &Ledger) -> Result<()> {
        let lease = Rc::new(self.keys.acquire_lease("leader", contender.to_string(), TTL).await?);
        // A grant that arrives after its term promises nothing.
        if lease.is_held() {
            increment(&self.granted);
            let is_shared =
                self.holder.replace(Rc::downgrade(&lease)).upgrade().is_some_and(|other| other.is_held());
            ledger.check(!is_shared, || "two clients hold the lease".to_owned());
            let token = Some(lease.token());
            let earlier = self.token.replace(token);
            ledger.check(earlier < token, || format!("the lease's token {token:?} follows {earlier:?}"));
            tokio::time::sleep(HOLD).await;
        }
        Ok(())
    }
}
