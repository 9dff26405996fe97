//! Client operations on keys with siblings and on registers: read, put with a context, blind put, delete, and
//! a second put without a read in between.

use super::{Intent, Worker, context, keyspaces::Space};
use crate::check::Kind;
use crate::history::{Saw, WriteKind, value};
use merganser_client::Dot;
use rand::RngExt;

impl Worker {
    /// Performs one random operation on a versioned key, and returns how many requests it took.
    pub(super) async fn versioned(&mut self, space: &'static Space, key: &str) -> u64 {
        let size = match self.rng.random_range(0..20) {
            0 => 16_000,
            1 | 2 => 10_000,
            _ => self.rng.random_range(40..800),
        };
        let id = self.id();
        let bytes = value(id, space.name, key, size);
        match self.rng.random_range(0..100) {
            0..35 => {
                self.read(space, key).await;
                1
            }
            35..50 => {
                let ttl = self.ttl(space);
                let intent = Intent { ttl, ..Intent::new(id, WriteKind::Put, Vec::new()) };
                self.write(space, key, intent, self.keys(space, ttl).put_blind(key, bytes)).await;
                1
            }
            50..60 => self.delete(space, key, id).await,
            _ => self.update(space, key, id, bytes).await,
        }
    }

    async fn update(&mut self, space: &'static Space, key: &str, id: u64, bytes: Vec<u8>) -> u64 {
        let Some(read) = self.read(space, key).await else { return 1 };
        let mut seen = dots(&read.saw);
        let ttl = self.ttl(space);
        let keys = self.keys(space, ttl);
        let intent = Intent { ttl, ..Intent::new(id, WriteKind::Put, seen.clone()) };
        let written = match read.context.is_empty() {
            true => self.write(space, key, intent, keys.put_blind(key, bytes)).await,
            false => {
                let context = context(&read);
                self.write(space, key, intent, keys.put(key, bytes, &context)).await
            }
        };
        // The reply's context covers the versions that were read and the write itself.
        let Some(written) = written else { return 2 };
        let Some(dot) = written.dot.filter(|_| self.rng.random_bool(0.3)) else { return 2 };
        seen.push(dot);
        let id = self.id();
        let bytes = value(id, space.name, key, 60);
        let intent = Intent { ttl, ..Intent::new(id, WriteKind::Put, seen) };
        self.write(space, key, intent, keys.put(key, bytes, &written.context)).await;
        3
    }

    async fn delete(&mut self, space: &'static Space, key: &str, id: u64) -> u64 {
        let keys = self.keys(space, None);
        if space.kind == Kind::Lww && self.rng.random_bool(0.5) {
            let intent = Intent::new(id, WriteKind::Delete, Vec::new());
            self.write(space, key, intent, keys.delete_blind(key)).await;
            return 1;
        }
        let Some(read) = self.read(space, key).await else { return 1 };
        if read.context.is_empty() {
            return 1;
        }
        let intent = Intent::new(id, WriteKind::Delete, dots(&read.saw));
        let context = context(&read);
        self.write(space, key, intent, keys.delete(key, &context)).await;
        2
    }
}

fn dots(saw: &Saw) -> Vec<Dot> {
    match saw {
        Saw::Versions(shown) => shown.iter().flat_map(|version| version.dots.iter().copied()).collect(),
        Saw::Elements(_) | Saw::Count(_) => Vec::new(),
    }
}
