//! A private network: one namespace per node, joined by a bridge and partitioned by packet filters.
//!
//! ```text
//!   clients ── bridge ──┬── veth ── [namespace of a]     nft drops the blocked packets
//!                       ├── veth ── [namespace of b]     inside each namespace
//!                       └── veth ── [namespace of c]
//! ```
//!
//! Blocked packets are dropped silently, so connections hang instead of failing. All namespaces and links are
//! named after this process, and are removed when the network is dropped.

use super::tool::{run, run_words};
use anyhow::Context as _;
use merganser_launcher::Port;

/// The client port. Peers use the next one.
const PORT: u16 = 7400;
const RULES: &str = "add table inet nemesis; \
    add chain inet nemesis input { type filter hook input priority 0; policy accept; }; \
    add chain inet nemesis output { type filter hook output priority 0; policy accept; }";

/// The nodes' addresses, and the means to partition them.
#[derive(Debug)]
pub(crate) struct Network {
    /// `None` if all nodes listen on 127.0.0.1.
    bridge: Option<Bridge>,
    /// Without a bridge, the client and peer port of each node.
    ports: Vec<Port>,
}

#[derive(Debug)]
struct Bridge {
    prefix: String,
    subnet: String,
    nodes: usize,
}

/// Which packets between a node and its peers are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Packets to the node.
    Inbound,
    /// Packets from the node.
    Outbound,
    /// Packets in both directions.
    Both,
}

impl Network {
    /// Creates a network with one namespace per node.
    pub(crate) fn bridged(nodes: usize) -> anyhow::Result<Network> {
        run_words("nft", "--version").context("network partitions need nft (package nftables)")?;
        let pid = std::process::id();
        let prefix = prefix(pid);
        // Concurrent runs usually get different subnets. Otherwise `ip` fails in the second one.
        let subnet = format!("10.{}.{}", 64 + pid / 250 % 64, pid % 250);
        // From here on, dropping `bridge` cleans up, even after a partial setup.
        let bridge = Bridge { prefix, subnet, nodes };
        bridge.make()?;
        Ok(Network { bridge: Some(bridge), ports: Vec::new() })
    }

    /// Places all nodes on 127.0.0.1, on ports that stay reserved while a node is down.
    pub(crate) fn local(nodes: usize) -> anyhow::Result<Network> {
        Ok(Network { bridge: None, ports: Port::several(nodes * 2).context("failed to reserve ports")? })
    }

    pub(crate) fn can_partition(&self) -> bool {
        self.bridge.is_some()
    }

    pub(crate) fn client_address(&self, node: usize) -> String {
        match &self.bridge {
            Some(bridge) => format!("{}:{PORT}", bridge.address(node)),
            None => self.ports[node * 2].address().to_string(),
        }
    }

    pub(crate) fn peer_address(&self, node: usize) -> String {
        match &self.bridge {
            Some(bridge) => format!("{}:{}", bridge.address(node), PORT + 1),
            None => self.ports[node * 2 + 1].address().to_string(),
        }
    }

    /// Returns the command prefix that runs a program in the node's namespace.
    pub(crate) fn inside(&self, node: usize) -> Vec<String> {
        match &self.bridge {
            Some(bridge) => ["ip", "netns", "exec", &bridge.namespace(node)].map(str::to_owned).to_vec(),
            None => Vec::new(),
        }
    }

    /// Drops packets between `node` and `peers` from now on.
    pub(crate) fn block(&self, node: usize, peers: &[usize], direction: Direction) -> anyhow::Result<()> {
        let bridge = self.bridge.as_ref().context("nodes on 127.0.0.1 cannot be partitioned")?;
        if peers.is_empty() {
            return Ok(());
        }
        let mut rules = String::new();
        for &peer in peers {
            let address = bridge.address(peer);
            if direction != Direction::Outbound {
                rules += &format!("add rule inet nemesis input ip saddr {address} drop; ");
            }
            if direction != Direction::Inbound {
                rules += &format!("add rule inet nemesis output ip daddr {address} drop; ");
            }
        }
        bridge.filter(node, &rules)
    }

    /// Removes all packet filters of a node.
    pub(crate) fn heal(&self, node: usize) -> anyhow::Result<()> {
        match &self.bridge {
            Some(bridge) => {
                bridge.filter(node, "flush chain inet nemesis input; flush chain inet nemesis output")
            }
            None => Ok(()),
        }
    }
}

impl Bridge {
    fn address(&self, node: usize) -> String {
        format!("{}.{}", self.subnet, node + 1)
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}-{}", self.prefix, name(node))
    }

    fn make(&self) -> anyhow::Result<()> {
        let Bridge { prefix, subnet, nodes } = self;
        run_words("ip", &format!("link add {prefix} type bridge"))?;
        run_words("ip", &format!("addr add {subnet}.254/24 dev {prefix}"))?;
        run_words("ip", &format!("link set {prefix} up"))?;
        for node in 0..*nodes {
            let (namespace, address) = (self.namespace(node), self.address(node));
            let outer = format!("{prefix}{}", name(node));
            run_words("ip", &format!("netns add {namespace}"))?;
            run_words("ip", &format!("link add {outer} type veth peer name eth0 netns {namespace}"))?;
            run_words("ip", &format!("link set {outer} master {prefix}"))?;
            run_words("ip", &format!("link set {outer} up"))?;
            run_words("ip", &format!("-n {namespace} addr add {address}/24 dev eth0"))?;
            run_words("ip", &format!("-n {namespace} link set eth0 up"))?;
            run_words("ip", &format!("-n {namespace} link set lo up"))?;
            self.filter(node, RULES)?;
        }
        Ok(())
    }

    fn filter(&self, node: usize, rules: &str) -> anyhow::Result<()> {
        run("ip", ["netns", "exec", &self.namespace(node), "nft", rules]).map(drop)
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        remove(&self.prefix);
    }
}

/// Returns the prefix of the namespaces and links of a run. It is short, because a link's name has at most 15
/// bytes.
pub(crate) fn prefix(pid: u32) -> String {
    format!("nem{pid}")
}

/// Returns a node's name: `a`, `b` and so on.
pub(crate) fn name(node: usize) -> String {
    char::from(b'a' + node as u8).to_string()
}

/// Removes the namespaces, links and bridge of a run, as far as they exist.
pub(crate) fn remove(prefix: &str) {
    let namespaces = run_words("ip", "netns list").unwrap_or_default();
    let ours = format!("{prefix}-");
    let namespaces = namespaces.lines().filter_map(|line| line.split_whitespace().next());
    for namespace in namespaces.filter(|namespace| namespace.starts_with(&ours)) {
        run_words("ip", &format!("netns del {namespace}")).ok();
    }
    // A namespace lives on, with its end of a link, while the kernel closes connections in it.
    let links = run_words("ip", "-o link").unwrap_or_default();
    for link in
        links.lines().filter_map(|line| line.split([' ', '@', ':']).find(|word| word.starts_with(prefix)))
    {
        if link.trim_start_matches(prefix).chars().all(|c| c.is_ascii_lowercase()) {
            run_words("ip", &format!("link del {link}")).ok();
        }
    }
}
