//! Puts, gets, updates and deletes a key: see `merganser_examples::quickstart`.

use merganser_examples::{local, quickstart};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (client, started) = local::connect_or_start().await?;
    quickstart::run(&client).await?;
    match started {
        Some(cluster) => cluster.stop().await,
        None => Ok(()),
    }
}
