//! Resolves a conflict in the application: see `merganser_examples::siblings`.

use merganser_examples::{local, siblings};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (client, started) = local::connect_or_start().await?;
    siblings::run(&client).await?;
    match started {
        Some(cluster) => cluster.stop().await,
        None => Ok(()),
    }
}
