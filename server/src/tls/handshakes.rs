//! Handshakes run on a thread of their own. A handshake computes for about a millisecond, and no request is to wait for that.
//!
//! In: a handshake with its socket, from any node of this process. Out: its outcome. Absent: a deadline and a bound on their number,
//! which are the callers' (`strangers`, `link`).

use crate::niceness;
use std::io;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// None: the system has given no thread, and handshakes run where they are asked for.
static THREAD: LazyLock<Option<Handle>> =
    LazyLock::new(|| start().inspect_err(|error| tracing::warn!(%error, "handshakes find no thread")).ok());

/// The runtime needs no reactor: a socket stays with that of its node, which wakes this thread.
fn start() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("handshakes".into()).spawn(move || {
        niceness::yield_to_others();
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}

/// The outcome of a handshake. A caller that waits no more ends the handshake, which closes its socket.
pub(crate) async fn aside<T: Send + 'static>(handshake: impl Future<Output = T> + Send + 'static) -> T {
    let Some(thread) = &*THREAD else { return handshake.await };
    let (mut ended, outcome) = oneshot::channel();
    thread.spawn(async move {
        tokio::select! {
            biased;
            () = ended.closed() => {}
            outcome = handshake => drop(ended.send(outcome)),
        }
    });
    outcome.await.expect("a handshake ends without an outcome only by a panic")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn a_handshake_takes_no_time_of_its_callers_thread() {
        let name = aside(async { std::thread::current().name().map(str::to_owned) }).await;
        assert_eq!(name.as_deref(), Some("handshakes"));
    }

    #[tokio::test]
    async fn a_handshake_that_nobody_waits_for_closes_its_socket() {
        let (mut here, mut there) = tokio::io::duplex(1);
        let silent = aside(async move { here.write_u8(1).await.and(here.read_u8().await) });
        tokio::select! {
            outcome = silent => panic!("nobody has answered, and yet: {outcome:?}"),
            greeting = there.read_u8() => assert_eq!(greeting.ok(), Some(1)),
        }
        assert_eq!(there.read(&mut [0]).await.ok(), Some(0));
    }
}
