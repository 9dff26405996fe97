//! The baseline server (`--target floor`), which implements the KV API but stores nothing.
//!
//! It measures the cost of gRPC alone, on the same machine and under the same background load as the cluster.
//! Like a node, it uses one thread and TCP_NODELAY, and its replies have the same size as a node's. It exits
//! when its standard input closes, so it cannot outlive the benchmark.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use merganser_proto::v1::{
    self,
    kv_server::{Kv, KvServer},
    pipeline_reply::Outcome,
    pipeline_request::Request as Asked,
};
use std::{
    io::{BufRead, BufReader, Read, Write},
    path::Path,
    pin::Pin,
    process::{Child, Command, Stdio},
};
use tokio::net::TcpListener;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming, transport::server::TcpIncoming};

/// The baseline server, running as a child process.
pub(crate) struct BaselineServer {
    child: Child,
    pub(crate) address: String,
}

impl BaselineServer {
    /// Starts another instance of this program as a baseline server whose gets return `value_bytes` bytes.
    pub(crate) fn start(executable: &Path, value_bytes: usize) -> Result<BaselineServer> {
        let mut child = Command::new(executable)
            .args(["floor", &value_bytes.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start the baseline server")?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout)
                .read_line(&mut line)
                .context("failed to read the baseline server's address")?;
        }
        let server = BaselineServer { child, address: line.trim().to_owned() };
        if server.address.is_empty() {
            bail!("the baseline server exited during startup");
        }
        Ok(server)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for BaselineServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the baseline server in the child process until standard input closes.
pub(crate) async fn serve(value_bytes: usize) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut stdout = std::io::stdout();
    writeln!(stdout, "{}", listener.local_addr()?)?;
    stdout.flush()?;
    std::thread::spawn(|| {
        // EOF and an error both mean that the parent has closed the pipe.
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
    let echo = Echo { value: vec![7; value_bytes].into() };
    tonic::transport::Server::builder()
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(8 << 20)
        .add_service(KvServer::new(echo))
        .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)))
        .await?;
    Ok(())
}

struct Echo {
    value: Bytes,
}

impl Echo {
    fn answer(&self, request: Asked) -> Outcome {
        match request {
            Asked::Get(_) => Outcome::Get(get_reply(self.value.clone())),
            Asked::Query(query) => Outcome::Query(query_reply(query.path)),
            Asked::Scan(_) => Outcome::Scan(v1::ScanReply::default()),
            Asked::GetOutcome(_) => Outcome::GetOutcome(v1::OutcomeReply::default()),
            Asked::Put(_) | Asked::Delete(_) | Asked::Apply(_) => Outcome::Write(write_reply()),
        }
    }
}

/// Returns a reply of about the size of a node's: a dot, a 60-byte context and two node names.
fn write_reply() -> v1::WriteReply {
    let dot = v1::Dot { actor: u64::MAX, counter: 1 };
    v1::WriteReply {
        revision: Bytes::new(),
        accepts_base: false,
        merge: None,
        answer: None,
        missed_read_quorum: false,
        primary_copies: 2,
        durability: Some(v1::Durability::Sync.into()),
        dot: Some(dot),
        context: context(),
        acks: Some(acks()),
        siblings: 1,
        unvalidated: String::new(),
    }
}

fn get_reply(value: Bytes) -> v1::GetReply {
    let sibling = v1::Sibling {
        content: Some(v1::sibling::Content::Value(value)),
        dots: vec![v1::Dot { actor: u64::MAX, counter: 1 }],
        stamp: Some(v1::Stamp { millis: 1, logical: 1 }),
        content_type: String::new(),
        receipt: None,
        apart: String::new(),
        expires_at_ms: Some(0),
        context: Bytes::new(),
    };
    v1::GetReply {
        revision: Bytes::new(),
        merges_at_write: false,
        accepts_reruns: false,
        atomic: false,
        state: v1::State::Found as i32,
        siblings: vec![sibling],
        context: context(),
        resolution: None,
        acks: Some(acks()),
        heeds_at_least: true,
        accepts_base: false,
    }
}

fn query_reply(result: Bytes) -> v1::QueryReply {
    v1::QueryReply {
        state: v1::State::Found as i32,
        result,
        expires_at_ms: 0,
        context: Bytes::new(),
        acks: None,
        resolution: None,
        heeds_at_least: true,
    }
}

fn context() -> Bytes {
    Bytes::from_static(&[7; 60])
}

fn acks() -> v1::Acks {
    v1::Acks { replicas: vec!["a".into(), "b".into()], needed: 2, ..Default::default() }
}

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn unsupported<T>() -> Result<T, Status> {
    Err(Status::unimplemented("the baseline server supports only get, put, query and pipeline"))
}

#[tonic::async_trait]
impl Kv for Echo {
    type GetStreamStream = Replies<v1::GetFrame>;
    type PipelineStream = Replies<v1::PipelineReply>;

    async fn get(&self, _: Request<v1::GetRequest>) -> Result<Response<v1::GetReply>, Status> {
        Ok(Response::new(get_reply(self.value.clone())))
    }

    async fn put(&self, _: Request<v1::PutRequest>) -> Result<Response<v1::WriteReply>, Status> {
        Ok(Response::new(write_reply()))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Result<Response<v1::QueryReply>, Status> {
        Ok(Response::new(query_reply(request.into_inner().path)))
    }

    async fn pipeline(
        &self,
        requests: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let echo = Echo { value: self.value.clone() };
        let replies = requests.into_inner().map(move |request| {
            let request = request?;
            let outcome = request.request.map(|asked| echo.answer(asked));
            Ok(v1::PipelineReply { id: request.id, outcome })
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn watch(&self, _: Request<v1::WatchRequest>) -> Result<Response<v1::WatchReply>, Status> {
        unsupported()
    }

    async fn changes(&self, _: Request<v1::ChangesRequest>) -> Result<Response<v1::ChangesReply>, Status> {
        unsupported()
    }

    async fn now(&self, _: Request<v1::NowRequest>) -> Result<Response<v1::NowReply>, Status> {
        unsupported()
    }

    async fn get_stream(
        &self,
        _: Request<v1::GetRequest>,
    ) -> Result<Response<Self::GetStreamStream>, Status> {
        unsupported()
    }

    async fn rewrite(&self, _: Request<v1::RewriteRequest>) -> Result<Response<v1::RewriteReply>, Status> {
        unsupported()
    }

    async fn patch(&self, _: Request<v1::PatchRequest>) -> Result<Response<v1::WriteReply>, Status> {
        unsupported()
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Result<Response<v1::WriteReply>, Status> {
        unsupported()
    }

    async fn apply(&self, _: Request<v1::ApplyRequest>) -> Result<Response<v1::WriteReply>, Status> {
        unsupported()
    }

    async fn scan(&self, _: Request<v1::ScanRequest>) -> Result<Response<v1::ScanReply>, Status> {
        unsupported()
    }

    async fn get_outcome(
        &self,
        _: Request<v1::OutcomeRequest>,
    ) -> Result<Response<v1::OutcomeReply>, Status> {
        unsupported()
    }

    async fn batch_get(
        &self,
        _: Request<v1::BatchGetRequest>,
    ) -> Result<Response<v1::BatchGetReply>, Status> {
        unsupported()
    }

    async fn batch_write(
        &self,
        _: Request<v1::BatchWriteRequest>,
    ) -> Result<Response<v1::BatchWriteReply>, Status> {
        unsupported()
    }
}
