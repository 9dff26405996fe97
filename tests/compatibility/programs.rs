//! Runs the last release's Rust examples on the current client. Its plugin templates are modules of this test too,
//! so their own unit tests run on the current SDK.

use crate::{dev::Dev, last_release::examples};
use merganser_client::Client;
use std::time::Duration;

#[tokio::test]
#[ignore = "long: runs real nodes"]
async fn released_examples_run() {
    let dev = Dev::start();
    let builder = Client::builder().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = builder.connect(dev.addresses("client")).await.unwrap();
    examples::quickstart::run(&client).await.unwrap();
    assert_eq!(examples::siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = examples::shopping_cart::run(&client).await.unwrap();
    assert_eq!((&*carts.set, &*carts.resolved), (r#"["eggs","tea"]"#, r#"{"milk":2,"tea":2}"#));
}
