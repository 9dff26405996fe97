//! Lets the backup crate check and change states. The simulator compiles this file too, with its build of core.

use bytes::{Bytes, BytesMut};
use merganser_backup::{Codec, Summary};
use merganser_core::base::wire::Reader;
use merganser_core::model::version::{Acceptor, KeyState, Siblings, Version, codec};
use merganser_core::protocol::event::Record;

pub(super) const CODEC: Codec = Codec { check, extend_ttl };

pub(super) fn decode(state: &Bytes) -> Option<Record> {
    let mut reader = Reader::new(state.clone());
    codec::read_record(&mut reader).ok().filter(|_| reader.remaining() == 0)
}

pub(super) fn encode(record: &Record) -> Bytes {
    let mut state = BytesMut::new();
    codec::put_record(&mut state, record);
    state.freeze()
}

fn summary(state: &KeyState) -> Summary {
    Summary { digest: state.digest().0, expires_at_ms: state.values_expire_at().map(|at| at.0) }
}

fn check(state: &Bytes) -> Option<Summary> {
    let record = decode(state).filter(codec::is_sound)?;
    Some(summary(&codec::outline(&record.head).ok()?))
}

fn extend_ttl(state: &Bytes, by_ms: u64) -> Option<(Bytes, Summary)> {
    let extend = |(dot, version): (_, Version)| {
        (dot, Version { expires_at: version.expires_at.map(|at| at.after(by_ms)), ..version })
    };
    let mut state = codec::state(&decode(state)?).ok()?;
    match &mut state {
        KeyState::Causal(siblings) => {
            let versions = siblings.iter().cloned().map(extend).collect();
            *siblings =
                Siblings::from_parts(siblings.seen().clone(), versions)?.with_done(siblings.done().clone());
        }
        KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
            register.winner = register.winner.take().map(extend)
        }
        KeyState::Lattice(fragments) => *fragments = fragments.with_later_expiry(by_ms),
    }
    Some((encode(&codec::record(&state)), summary(&state)))
}
