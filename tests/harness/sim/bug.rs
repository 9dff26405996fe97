//! Mutants: injected bugs that the simulator must detect, in `core` or in the simulated server around it.
//!
//! A run enables at most one. The mutants of `core` are compiled in by its `mutants` feature. Those of the
//! server are implemented in this simulator, mostly in `machine.rs`.

use merganser_core::base::mutant::Mutant;

/// A mutant: a deliberately injected bug.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A mutant in `core`.
    Core(Mutant),
    /// A mutant in the `backup` crate.
    Backup(merganser_backup::Mutant),
    /// The server starts serving before the removal of the clean-shutdown marker is synced. After a crash the
    /// marker is back, and counters are issued again.
    MarkerNotSynced,
    /// The server starts on a disk whose identity names another node.
    AnothersDiskStarts,
    /// The server reports a write as done when it is in the log but not yet synced.
    WriteDoneBeforeSync,
    /// The server starts the timeout of a write without `until` when it reads the request, even after a
    /// pause.
    PauseUnnoticed,
    /// The server counts a backup's replicas in all datacenters together.
    BackupIgnoresDatacenters,
    /// The server reads one replica for a backup of one datacenter.
    LocalBackupAtOne,
}

impl Bug {
    /// Returns all mutants.
    pub fn all() -> Vec<Bug> {
        let server = [
            Bug::MarkerNotSynced,
            Bug::WriteDoneBeforeSync,
            Bug::AnothersDiskStarts,
            Bug::PauseUnnoticed,
            Bug::BackupIgnoresDatacenters,
            Bug::LocalBackupAtOne,
        ];
        Mutant::ALL
            .into_iter()
            .map(Bug::Core)
            .chain(server)
            .chain(merganser_backup::Mutant::ALL.map(Bug::Backup))
            .collect()
    }

    /// Returns the mutant that prints as `name`.
    pub fn of_name(name: &str) -> anyhow::Result<Bug> {
        let found = Bug::all().into_iter().find(|bug| format!("{bug:?}") == name);
        found.ok_or_else(|| anyhow::anyhow!("unknown mutant {name:?}; expected one of {:?}", Bug::all()))
    }
}

impl std::fmt::Debug for Bug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Bug::Core(mutant) => write!(f, "{mutant:?}"),
            Bug::Backup(mutant) => write!(f, "{mutant:?}"),
            Bug::MarkerNotSynced => f.write_str("MarkerNotSynced"),
            Bug::WriteDoneBeforeSync => f.write_str("WriteDoneBeforeSync"),
            Bug::AnothersDiskStarts => f.write_str("AnothersDiskStarts"),
            Bug::PauseUnnoticed => f.write_str("PauseUnnoticed"),
            Bug::BackupIgnoresDatacenters => f.write_str("BackupIgnoresDatacenters"),
            Bug::LocalBackupAtOne => f.write_str("LocalBackupAtOne"),
        }
    }
}
