//! An HTTP client that sends paths and headers exactly as they are given.

use super::openapi;
use crate::cluster::{Cluster, single};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper::header::HOST;
use hyper::{HeaderMap, Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_util::either::Either;

pub(super) type Headers<'a> = &'a [(&'a str, &'a str)];

/// A client of one node. Each request has its own connection.
#[derive(Clone)]
pub(super) struct Http {
    pub(super) address: String,
    pub(super) version: Version,
    pub(super) tls: Option<ClientConfig>,
    pub(super) document: Arc<Value>,
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// Starts one node with a keyspace `k` of this policy, and returns it with an HTTP/1.1 client.
pub(super) async fn node(policy: &str) -> (Cluster, Http) {
    let cluster = single(policy).await;
    let http = Http::of(&cluster, None).await;
    (cluster, http)
}

/// Returns the path of a key in the keyspace `k`. `rest` is the encoded key and whatever follows it.
pub(super) fn key(rest: &str) -> String {
    format!("/v1/keyspaces/k/keys/{rest}")
}

impl Http {
    pub(super) async fn of(cluster: &Cluster, tls: Option<ClientConfig>) -> Http {
        let address = cluster.members[0].client_address.clone();
        let mut http = Http { address, version: Version::HTTP_11, tls, document: Arc::default() };
        http.document = http.try_send("GET", "/v1/openapi.json", &[], "").await.unwrap().json().into();
        http
    }

    pub(super) fn versions(&self) -> [Http; 2] {
        [Version::HTTP_11, Version::HTTP_2].map(|version| Http { version, ..self.clone() })
    }

    pub(super) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], "").await
    }

    pub(super) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: Headers<'_>,
        body: impl Into<Bytes>,
    ) -> Reply {
        let reply = self.try_send(method, path, headers, body).await.unwrap();
        openapi::check(&self.document, method, path, &reply);
        assert_eq!(reply.header("cache-control"), "no-store");
        reply
    }

    /// Like `send`, without checks. A `host` header replaces the node's address.
    pub(super) async fn try_send(
        &self,
        method: &str,
        path: &str,
        headers: Headers<'_>,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<Reply> {
        let (head, body) = self.start(method, path, headers, body).await?.into_parts();
        Ok(Reply {
            status: head.status.into(),
            headers: head.headers,
            body: body.collect().await?.to_bytes(),
        })
    }

    /// Like `try_send`, but returns as soon as the response begins.
    pub(super) async fn start(
        &self,
        method: &str,
        path: &str,
        headers: Headers<'_>,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<hyper::Response<hyper::body::Incoming>> {
        let is_http2 = self.version == Version::HTTP_2;
        let host = headers.iter().find(|(name, _)| *name == "host").map_or(&*self.address, |(_, host)| host);
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut request = match is_http2 {
            true => Request::builder().uri(format!("{scheme}://{host}{path}")),
            false => Request::builder().uri(path).header(HOST, host),
        };
        for (name, value) in headers.iter().filter(|(name, _)| *name != "host") {
            request = request.header(*name, *value);
        }
        let request = request.method(method).body(Full::new(body.into()))?;

        let socket = TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let socket = TokioIo::new(match self.tls.clone() {
            None => Either::Left(socket),
            Some(mut tls) => {
                tls.alpn_protocols = vec![if is_http2 { "h2" } else { "http/1.1" }.into()];
                Either::Right(
                    TlsConnector::from(Arc::new(tls)).connect("localhost".try_into()?, socket).await?,
                )
            }
        });
        Ok(if is_http2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), socket).await?;
            tokio::spawn(connection);
            sender.send_request(request).await?
        } else {
            let (mut sender, connection) = http1::handshake(socket).await?;
            tokio::spawn(connection);
            sender.send_request(request).await?
        })
    }
}

impl Reply {
    /// Returns an empty text if the header is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    pub(super) fn context(&self) -> &str {
        self.header("merganser-context")
    }

    #[track_caller]
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    #[track_caller]
    pub(super) fn is(self, status: u16) -> Reply {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    /// Asserts that the request failed in this way and changed nothing. Returns the body.
    #[track_caller]
    pub(super) fn refused(&self, status: u16, problem: &str) -> Value {
        assert_eq!((self.status, self.header("merganser-problem")), (status, problem), "{self:?}");
        assert_eq!(self.header("content-type"), "application/problem+json");
        let body = self.json();
        assert!(body["status"] == status && body["problem"] == problem && body["effect"] == "none", "{body}");
        body
    }
}
