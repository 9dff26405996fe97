//! Datacenters, and how many copies of a keyspace each of them holds.

use crate::wire::{Malformed, Reader, Writer};
use bytes::BytesMut;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Maximum number of datacenters that replicate one keyspace. The size limit of a record allows for three
/// sides that diverge during a network partition.
pub const DATACENTERS_MAX: usize = 3;
/// Maximum number of copies of a key in one datacenter.
pub const N_MAX: u32 = 32;
/// Maximum length of a datacenter's name.
const NAME_BYTES_MAX: usize = 32;

/// The name of a datacenter, padded with zeros. It is stored inline, because requests copy and compare it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Datacenter([u8; NAME_BYTES_MAX]);

impl Datacenter {
    /// The datacenter of members that name none.
    pub const DEFAULT: Datacenter = Datacenter::padded("default");

    const fn padded(name: &str) -> Datacenter {
        let mut bytes = [0; NAME_BYTES_MAX];
        bytes.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
        Datacenter(bytes)
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("a name is ASCII").trim_end_matches('\0')
    }

    /// Appends the encoded name.
    pub fn put(&self, b: &mut BytesMut) {
        b.bytes(self.as_str().as_bytes());
    }

    /// Decodes a name.
    pub fn read(r: &mut Reader) -> Result<Datacenter, Malformed> {
        r.string("datacenter")?.parse().map_err(|_| Malformed("datacenter"))
    }
}

impl Default for Datacenter {
    fn default() -> Datacenter {
        Datacenter::DEFAULT
    }
}

impl FromStr for Datacenter {
    type Err = String;

    fn from_str(name: &str) -> Result<Datacenter, String> {
        let is_allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(format!(
                "a datacenter's name must be 1 to {NAME_BYTES_MAX} of a-z 0-9 - _ ., is {:?}",
                name.chars().take(2 * NAME_BYTES_MAX).collect::<String>()
            ));
        }
        Ok(Datacenter::padded(name))
    }
}

impl fmt::Display for Datacenter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Datacenter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// The number of copies of each key in each datacenter. A key's primaries are listed in the same order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicationFactor(Arc<[(Datacenter, u32)]>);

impl ReplicationFactor {
    /// Validates a list of datacenters and their copies.
    pub fn new(copies: Vec<(Datacenter, u32)>) -> Result<ReplicationFactor, String> {
        if !(1..=DATACENTERS_MAX).contains(&copies.len()) {
            return Err(format!("must name 1 to {DATACENTERS_MAX} datacenters, names {}", copies.len()));
        }
        for (index, (datacenter, n)) in copies.iter().enumerate() {
            if !(1..=N_MAX).contains(n) {
                return Err(format!(
                    "must be 1 to {N_MAX} in a datacenter, is {n} in {datacenter}; leave out a datacenter that is \
                     to hold no copy"
                ));
            }
            if copies[..index].iter().any(|(earlier, _)| earlier == datacenter) {
                return Err(format!("names {datacenter} twice"));
            }
        }
        Ok(ReplicationFactor(copies.into()))
    }

    /// Returns `n` copies in the default datacenter.
    pub fn of(n: u32) -> ReplicationFactor {
        ReplicationFactor([(Datacenter::DEFAULT, n)].into())
    }

    /// Returns the datacenters in order, each with its number of copies.
    pub fn iter(&self) -> impl Iterator<Item = (Datacenter, u32)> + Clone + '_ {
        self.0.iter().copied()
    }

    /// Returns the first datacenter, which serves requests from datacenters that have no copy.
    pub fn first(&self) -> Datacenter {
        self.0[0].0
    }

    /// Returns the number of copies in a datacenter, which may be 0.
    pub fn copies_in(&self, datacenter: Datacenter) -> u32 {
        self.iter().find(|(name, _)| *name == datacenter).map_or(0, |(_, n)| n)
    }

    /// Returns the number of copies in all datacenters together.
    pub fn total(&self) -> u32 {
        self.iter().map(|(_, n)| n).sum()
    }

    /// Returns the largest number of copies in one datacenter.
    pub fn most(&self) -> u32 {
        self.iter().map(|(_, n)| n).fold(0, u32::max)
    }

    /// Appends the encoded list.
    pub fn put(&self, b: &mut BytesMut) {
        b.varint(self.0.len() as u64);
        for (datacenter, n) in self.iter() {
            datacenter.put(b);
            b.varint(u64::from(n));
        }
    }

    /// Decodes a list.
    pub fn read(r: &mut Reader) -> Result<ReplicationFactor, Malformed> {
        let copies = (0..r.count(3, "copies")?).map(|_| Ok((Datacenter::read(r)?, r.varint_u32("copies")?)));
        ReplicationFactor::new(copies.collect::<Result<_, Malformed>>()?).map_err(|_| Malformed("copies"))
    }
}

impl fmt::Display for ReplicationFactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.iter().map(|(datacenter, n)| format!("{datacenter}={n}")).collect();
        f.pad(&parts.join(","))
    }
}
