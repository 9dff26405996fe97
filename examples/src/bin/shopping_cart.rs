//! Shopping carts whose conflicts the store resolves: see `merganser_examples::shopping_cart`.

use merganser_examples::{local, shopping_cart};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (client, started) = local::connect_or_start().await?;
    shopping_cart::run(&client).await?;
    match started {
        Some(cluster) => cluster.stop().await,
        None => Ok(()),
    }
}
