//! Mutants: injected bugs that the simulator must detect, in `core` or in the simulated server around it.
//!
//! A run enables at most one. The mutants of `core` are compiled into debug builds. Those of the
//! server are implemented in this simulator, mostly in `machine.rs`.

use merganser_core::base::mutant::Mutant;

/// A mutant: a deliberately injected bug.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A mutant in `core`.
    Core(Mutant),
    /// A mutant in the `backup` crate.
    Backup(merganser_backup::Mutant),
    /// The server starts on a disk whose identity names another node.
    AnothersDiskStarts,
    /// The server reports a write as done when it is in the log but not yet synced.
    WriteDoneBeforeSync,
    /// The server starts the timeout of a write without `until` when it reads the request, even after a
    /// pause.
    PauseUnnoticed,
}

impl Bug {
    /// Returns all mutants.
    pub fn all() -> Vec<Bug> {
        let server = [Bug::WriteDoneBeforeSync, Bug::AnothersDiskStarts, Bug::PauseUnnoticed];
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
            Bug::WriteDoneBeforeSync => f.write_str("WriteDoneBeforeSync"),
            Bug::AnothersDiskStarts => f.write_str("AnothersDiskStarts"),
            Bug::PauseUnnoticed => f.write_str("PauseUnnoticed"),
        }
    }
}
