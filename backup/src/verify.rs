//! Reads a whole backup as a restore would, without a cluster.

use crate::error::Error;
use crate::interfaces::Store;
use crate::manifest::{Keyspace, Manifest, Segment};
use crate::parts::Part;
use crate::repository::{CONCURRENCY, Repository};
use crate::run::Merge;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

impl<S: Store> Repository<S> {
    /// Checks every object that a restore needs against its checksum, and decodes every live state. `visit` is given
    /// each key and its state.
    pub async fn verify(&self, id: u64, visit: impl Fn(&Keyspace, Bytes, Bytes)) -> Result<Manifest, Error> {
        self.verify_part(id, Part::WHOLE, visit).await
    }

    /// Verifies one part's segments. The backup may have been created in any number of parts.
    pub async fn verify_part(
        &self,
        id: u64,
        part: Part,
        visit: impl Fn(&Keyspace, Bytes, Bytes),
    ) -> Result<Manifest, Error> {
        let (object, manifest) = self.open(id).await?;
        for saved in &manifest.keyspaces {
            let segments = &saved.segments[part.of(saved.segments.len())];
            self.progress.begin(
                "verifying",
                &saved.keyspace.name,
                Some(segments.iter().map(|it| it.keys).sum()),
            );
            if let Some(module) = &saved.module {
                self.download(module).await?;
            }
            let verify = async |segment: &Segment| {
                let segment = self.load(segment, None).await?;
                let mut merge = Merge::open(self, &saved.keyspace, &segment.runs, None).await?;
                let mut keys = 0;
                while let Some((position, state, _)) = merge.next_state(0).await? {
                    visit(&saved.keyspace, position.key, state);
                    self.progress.advance(1);
                    keys += 1;
                }
                if keys == segment.keys { Ok(()) } else { Err(object.damaged("it miscounts the keys")) }
            };
            stream::iter(segments).map(Ok).try_for_each_concurrent(CONCURRENCY, &verify).await?;
        }
        Ok(manifest)
    }
}
