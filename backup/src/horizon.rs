//! A summary of the old markers, so that finding the backups does not take longer with each one that was made.
//!
//! It says only that backups were pruned, which stays true. So an outdated one costs only time, and simultaneous
//! prunes may overwrite each other's. It ends below a committed backup, and so below the number of a running one.

use crate::error::Error;
use crate::interfaces::Store;
use crate::parts::encode;
use crate::repository::Repository;
use serde::{Deserialize, Serialize};

/// It is beside the markers, so that it is copied and deleted with them.
pub(crate) const HORIZON: &str = "pruned/horizon";

/// Which of the old backups need not be looked for.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Horizon {
    /// The backups up to this number are pruned. It is 0 if nothing is known.
    pub(crate) through: u64,
    /// Those of them that may remain, oldest first.
    pub(crate) except: Vec<u64>,
}

impl<S: Store> Repository<S> {
    /// Reads the horizon. The markers say the same, so one that is missing or damaged counts as empty.
    pub(crate) async fn horizon(&self) -> Result<Horizon, Error> {
        match self.read_record::<Horizon>(HORIZON).await {
            Err(error) if error.is_damage() => Ok(Horizon::default()),
            read => read,
        }
    }

    /// Records that only the `kept` backups remain, up to the last of them. All others must be marked as pruned.
    pub(crate) async fn write_horizon(&self, kept: &[u64]) -> Result<(), Error> {
        let follows_gap = |id: &&u64| kept.binary_search(&(**id - 1)).is_err();
        let through = kept.iter().rfind(follows_gap).map_or(0, |id| id - 1);
        let except = Vec::from_iter(kept.iter().copied().filter(|id| *id < through));
        self.put(HORIZON, encode(&Horizon { through, except })).await
    }
}
