//! Asks the members which release they run, before this node migrates a cluster that cannot roll to this release.
//!
//! A member of this release answers a hello with its own. Any other answer comes from an earlier release. A member that
//! does not answer may be dead, and must not block the upgrade; if it runs after all, the handshake refuses it.
//!
//! The node asks before it changes a file, so an operator who rolls by mistake can restart the earlier release.

use super::handshake::{self, Credentials, NONCE_BYTES};
use super::wire::HANDSHAKE_FRAME_BYTES_MAX;
use crate::base::config::{Config, Member};
use crate::cluster::roster::Roster;
use crate::net::tls::Tls;
use futures::stream::{FuturesUnordered, StreamExt as _};
use merganser_proto::internal::v1::{Frame, frame};
use prost::Message as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::rustls;

/// How long a member has to answer. One that is starting too has bound its port, but does not answer yet.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a member that answers, but not as a node of this release does.
pub(crate) fn find_earlier_release(
    config: &Config,
    roster: Roster,
    tls: Option<&Tls>,
) -> io::Result<Option<Member>> {
    let roster = Arc::new(roster);
    let credentials = Credentials::new(config, 0, Arc::default(), watch::channel(Arc::clone(&roster)).1);
    let hello =
        Frame { frame: Some(frame::Frame::Hello(credentials.hello(&[0; NONCE_BYTES]))) }.encode_to_vec();
    let ask = async |member: &Member| {
        let answer = tokio::time::timeout(TIMEOUT, is_earlier(member, tls, &hello)).await;
        matches!(answer, Ok(Ok(true))).then(|| member.clone())
    };
    let search = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let members = roster.entries().filter_map(|(id, _)| roster.peer(id));
        let answers: FuturesUnordered<_> = members.map(|entry| ask(&entry.member)).collect();
        let found = runtime.block_on(answers.filter_map(std::future::ready).next());
        // A name lookup may outlast its timeout.
        runtime.shutdown_background();
        Ok(found)
    };
    // The caller may be on a runtime, which must not be blocked by another.
    std::thread::scope(|scope| {
        scope.spawn(search).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns an error if the member does not answer.
async fn is_earlier(member: &Member, tls: Option<&Tls>, hello: &[u8]) -> io::Result<bool> {
    let socket = TcpStream::connect(&member.peer_address).await?;
    let Some(tls) = tls else { return answers_as_earlier(socket, hello).await };
    match tls.dial(member, socket).await {
        Ok(socket) => answers_as_earlier(socket, hello).await,
        // The first release has no TLS.
        Err(error) if is_plaintext(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

fn is_plaintext(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(rustls::Error::InvalidMessage(_)))
}

async fn answers_as_earlier(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    hello: &[u8],
) -> io::Result<bool> {
    socket.write_all(&[&(hello.len() as u32).to_be_bytes(), hello].concat()).await?;
    socket.flush().await?;
    let mut answer = vec![0; (socket.read_u32().await? as usize).min(HANDSHAKE_FRAME_BYTES_MAX)];
    let is_whole = socket.read_exact(&mut answer).await.is_ok();
    Ok(match Frame::decode(&answer[..]) {
        Ok(Frame { frame: Some(frame::Frame::Hello(theirs)) }) if is_whole => {
            handshake::is_unfinalized(&theirs)
        }
        _ => true,
    })
}
