//! Runs backups and restores as two parts, side by side.

use super::Stage;
use crate::properties::{Check, violated};
use futures::future::join_all;
use merganser_backup::{Cluster, CreateOptions, Created, Error, Job, Outcome, Part, Restore};

fn jobs(name: &str) -> [Job<'_>; 2] {
    [0, 1].map(|index| Job { name, part: Part { index, count: 2 } })
}

impl Stage<'_> {
    pub(super) fn has_parts(&self) -> bool {
        self.world().options.seed % 4 == 3
    }

    /// Creates a backup, in some runs mostly in parts. A part that fails is repeated once.
    pub(super) async fn create(
        &self,
        cluster: &impl Cluster,
        options: &CreateOptions,
    ) -> Result<Created, Error> {
        let repository = &self.repository();
        if !self.has_parts() || self.below(4) == 0 {
            return repository.create(cluster, options).await;
        }
        let name = self.below(1 << 32).to_string();
        let parts = jobs(&name).map(|job| async move {
            if let Ok(outcome) = repository.create_part(cluster, options, job, drop).await {
                return Ok(outcome);
            }
            repository.create_part(cluster, options, job, drop).await
        });
        let outcomes = join_all(parts).await;
        for outcome in outcomes {
            if let Outcome::Finished(created) = outcome? {
                self.world().count("backup in parts");
                return Ok(created);
            }
        }
        Err(Error::Failed("commit".into(), "the reply is lost".into()))
    }

    pub(super) async fn restore_in_parts(&self, restore: &Restore<'_>) -> Check {
        for compares in [false, true] {
            let parts = jobs("restore").map(|job| self.restore_part(restore, job, compares));
            join_all(parts).await.into_iter().collect::<Check>()?;
        }
        self.world().count("restore in parts");
        Ok(())
    }

    async fn restore_part(&self, restore: &Restore<'_>, job: Job<'_>, compares: bool) -> Check {
        let run = async || match compares {
            true => self.repository().compare_part(&self.connect(None), restore, job, None).await,
            false => self.repository().import_part(&self.connect(None), restore, job, None).await,
        };
        let attempt = async || match self.unless_killed(run()).await.ok_or("killed")? {
            Err(error @ Error::Failed(..)) => Err(error.into()),
            result => Ok(result),
        };
        match self.insist("a part of a restore", attempt).await? {
            Ok(_) => Ok(()),
            Err(error) => violated("C39", error.to_string()),
        }
    }
}
