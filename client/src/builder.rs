//! Connecting to a cluster: [`Client::connect`], and the [`Builder`] for custom settings.

use crate::{
    client::Client, error::Error, link::Connect, settings::Settings, shared::Shared, tls::Tls, token::Token,
    topology,
};
use std::{sync::Arc, time::Duration};
use tonic::transport::{Channel, Endpoint};

/// Configures and connects a [`Client`]. Created by [`Client::builder`].
#[derive(Clone, Debug)]
pub struct Builder {
    settings: Settings,
}

impl Client {
    /// Connects with the default settings. The address of any one node is enough, but several allow
    /// connecting while one is down.
    pub async fn connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::builder().connect(addresses).await
    }

    /// Returns a [`Builder`] for connecting with custom settings.
    pub fn builder() -> Builder {
        Builder { settings: Settings::default() }
    }

    /// Connects to the cluster. `seeds` must not be empty.
    async fn start(settings: Settings, seeds: Vec<Arc<str>>) -> Result<Client, Error> {
        let client = Client::new(Arc::new(Shared::new(settings, seeds.clone())));
        for seed in &seeds {
            client.shared.link(seed)?;
        }
        if client.shared.settings.follow_topology || client.shared.settings.local_datacenter.is_some() {
            topology::follow(&client).await?;
        }
        Ok(client)
    }
}

impl Builder {
    /// Sets the timeout for a whole request, including retries.
    /// [`Keyspace::with_timeout`](crate::Keyspace::with_timeout) overrides it. Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.settings.timeout = timeout;
        self.settings.is_timeout_explicit = true;
        self
    }

    /// Sets the timeout for one attempt, after which the client tries the next node. By default it is 3 s,
    /// and an attempt ends sooner if its node hangs.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Builder {
        self.settings.attempt_timeout = timeout;
        self.settings.is_attempt_timeout_explicit = true;
        self
    }

    /// Sets the timeout for establishing a connection, and for the first response from a node that a write is
    /// sent to. Default: 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Builder {
        self.settings.connect_timeout = timeout;
        self
    }

    /// Sets the minimum delay before a read is hedged. If a node has not responded after this delay and after
    /// four times the recent tail latency, the read is also sent to the next node, and the first response
    /// wins. `Duration::MAX` disables hedging. Default: 250 ms.
    pub fn hedge_after(mut self, after: Duration) -> Builder {
        self.settings.hedge_after = after;
        self
    }

    /// Sets a custom connector, for example to use a proxy or a Unix socket. It receives a fully configured
    /// endpoint and returns a channel. Default: [`Endpoint::connect_lazy`].
    pub fn connector(mut self, connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static) -> Builder {
        self.settings.connect.make = Connect::new(connect).make;
        self
    }

    /// Enables TLS, and authenticates this client to the nodes with the given certificate. Default:
    /// plaintext.
    pub fn tls(mut self, tls: Tls) -> Builder {
        self.settings.connect.tls = Some(tls);
        self
    }

    /// Sets the access token for a cluster that has users. It takes precedence over the client certificate.
    pub fn token(mut self, token: Token) -> Builder {
        self.settings.connect.token = Some(token);
        self
    }

    /// Seeds the random generator for request ids and jitter. Only for simulations: the writes of two clients
    /// with the same seed are mistaken for retries of each other.
    #[doc(hidden)]
    pub fn seed(mut self, seed: u64) -> Builder {
        self.settings.seed = Some(seed);
        self
    }

    /// Sets the maximum number of attempts per request; 1 disables retries. Default: 10. An item that
    /// fails in a batch has this many attempts of its own afterwards.
    pub fn attempts_max(mut self, attempts: u32) -> Builder {
        self.settings.retry_policy.attempts_max = attempts.max(1);
        self
    }

    /// Sets the maximum number of requests in flight, at least 1. Further ones wait, which counts toward a
    /// timeout only if the program has set it. Default: 256.
    pub fn in_flight_max(mut self, requests: usize) -> Builder {
        self.settings.in_flight_max = requests;
        self
    }

    /// Sets whether small requests share a stream, which costs much less CPU time than a call for each. With
    /// true, even a lone request waits for a stream. Default: they do while several are in flight.
    pub fn pipelined(mut self, pipelined: bool) -> Builder {
        self.settings.pipelined = Some(pipelined);
        self
    }

    /// Sets whether requests are routed by the ring. If off, every request goes to the first of the given
    /// addresses that responds, in whichever datacenter. [`Builder::local_datacenter`] turns it on. Default: on.
    pub fn follow_topology(mut self, follow: bool) -> Builder {
        self.settings.follow_topology = follow;
        self
    }

    /// Sets the datacenter to which all requests go, except those for one node's address, such as
    /// [`Admin::status_of`](crate::Admin::status_of). The given addresses may lie in any datacenter. If the
    /// cluster has none of this name, connecting fails with [`Error::UnknownDatacenter`]. Default: the
    /// datacenter of the first node that responds.
    ///
    /// The client never fails over to another datacenter, which may lack its latest writes.
    pub fn local_datacenter(mut self, name: impl Into<String>) -> Builder {
        self.settings.local_datacenter = Some(name.into());
        self
    }

    /// Connects to the cluster. The address of any one node is enough, but several allow connecting while one
    /// is down.
    pub async fn connect(
        self,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Client, Error> {
        let seeds: Vec<Arc<str>> = addresses.into_iter().map(|address| address.into().into()).collect();
        if seeds.is_empty() {
            return Err(Error::InvalidArgument {
                field: "addresses".into(),
                reason: "at least one is required".into(),
            });
        }
        if self.settings.local_datacenter.as_deref() == Some("") {
            return Err(Error::InvalidArgument {
                field: "local_datacenter".into(),
                reason: "the name is empty".into(),
            });
        }
        Client::start(self.settings, seeds).await
    }
}
