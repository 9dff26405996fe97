//! A Valkey or Redis primary with two replicas, all with `appendfsync always`, and a minimal client.
//!
//! Each `SET` is followed by `WAITAOF 1 1`, which waits until the primary and one replica have synced it.
//! Gets read the primary alone.

use super::{start_server, when_ready};
use anyhow::{Result, ensure};
use merganser_launcher::Process;
use std::path::Path;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(super) struct Redis(BufReader<TcpStream>);

/// Starts the primary on the first port, and a replica on each other port.
pub(super) async fn start(
    program: &str,
    dir: &Path,
    ports: &[u16],
    clients: usize,
) -> Result<(Vec<Process>, Vec<Redis>)> {
    let mut servers = Vec::new();
    for port in ports {
        let mut arguments = format!("--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always");
        if *port != ports[0] {
            arguments += &format!(" --replicaof 127.0.0.1 {}", ports[0]);
        }
        servers.push(start_server(program, &dir.join(format!("redis-{port}")), &arguments)?);
    }
    let connect = async || {
        let stream = TcpStream::connect(("127.0.0.1", ports[0])).await?;
        stream.set_nodelay(true)?;
        let mut redis = Redis(BufReader::new(stream));
        redis.put(b"ready", b"").await.map(|()| redis)
    };
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(when_ready(connect).await?);
    }
    Ok((servers, connections))
}

impl Redis {
    async fn send(&mut self, commands: &[&[&[u8]]]) -> Result<()> {
        let mut bytes = Vec::new();
        for command in commands {
            bytes.extend(format!("*{}\r\n", command.len()).bytes());
            for word in *command {
                bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
            }
        }
        Ok(self.0.write_all(&bytes).await?)
    }

    /// Reads a reply line that starts with `prefix`, and returns the rest of it.
    async fn line(&mut self, prefix: char) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        ensure!(line.starts_with(prefix), "unexpected reply from Redis: {line:?}");
        Ok(line[1..].trim_end().to_owned())
    }

    pub(super) async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.send(&[&[b"SET", key, value], &[b"WAITAOF", b"1", b"1", b"10000"]]).await?;
        self.line('+').await?;
        self.line('*').await?;
        let (primary, replicas) = (self.line(':').await?, self.line(':').await?);
        ensure!(primary != "0" && replicas != "0", "Redis did not sync the write on two servers in time");
        Ok(())
    }

    pub(super) async fn get(&mut self, key: &[u8]) -> Result<usize> {
        self.send(&[&[b"GET", key]]).await?;
        let length: usize = self.line('$').await?.parse()?;
        self.0.read_exact(&mut vec![0; length + 2]).await?;
        Ok(length)
    }
}
