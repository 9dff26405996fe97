//! Downloads of plugin modules and of the inputs of failed plugin calls.

use crate::{
    admin::{Admin, plugins},
    client::RetryMode,
    error::Error,
    link::Link,
};
use bytes::{Bytes, BytesMut};
use merganser_proto::v1;
use std::sync::Arc;

/// The largest file that the client downloads.
const FILE_BYTES_MAX: u64 = 256 << 20;

impl Admin {
    /// Downloads a module, built-in or uploaded. Prefer its hexadecimal hash to its name, which may move to
    /// another module during the download.
    pub async fn download_plugin(&self, plugin: &str) -> Result<Bytes, Error> {
        download(|offset| {
            let request = v1::DownloadPluginRequest { plugin: plugin.into(), offset };
            self.call_slow(RetryMode::Read, request, |link, request| async move {
                plugins(&link).download(request).await
            })
        })
        .await
    }

    /// Downloads the input of a failed plugin call, which `merganser plugin run --replay FILE` takes. Only the
    /// node that made the call has it, so this fails with [`Error::NotFound`] only if all nodes say so.
    pub async fn plugin_input(&self, id: &str) -> Result<Bytes, Error> {
        let attempt = |link: Arc<Link>, _| {
            download(move |offset| {
                let (link, request) =
                    (Arc::clone(&link), v1::GetPluginInputRequest { id: id.into(), offset });
                async move {
                    Ok(plugins(&link)
                        .get_input(request)
                        .await
                        .map_err(|status| link.error(&status))?
                        .into_inner())
                }
            })
        };
        let mut failure = Error::NotFound { what: id.into() };
        let topology = self.client.topology();
        let mut nodes = self.client.shared.candidates(None);
        nodes.extend(topology.other_datacenters().flat_map(|(_, addresses)| addresses.iter().cloned()));
        for node in nodes {
            match self.client.attempt(&node, self.timeout, &attempt).await {
                Ok(input) => return Ok(input),
                Err(error) if matches!(failure, Error::NotFound { .. }) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}

async fn download<F>(chunk_at: impl Fn(u64) -> F) -> Result<Bytes, Error>
where
    F: Future<Output = Result<v1::FileChunk, Error>>,
{
    let mut file = BytesMut::new();
    loop {
        let v1::FileChunk { chunk, size_bytes } = chunk_at(file.len() as u64).await?;
        if size_bytes > FILE_BYTES_MAX {
            return Err(Error::TooLarge { what: "file".into(), size_bytes, limit_bytes: FILE_BYTES_MAX });
        }
        file.extend_from_slice(&chunk);
        if file.len() as u64 == size_bytes {
            return Ok(file.freeze());
        }
        if chunk.is_empty() || file.len() as u64 > size_bytes {
            return Err(Error::protocol("the chunks of a file do not add up to its size"));
        }
    }
}
