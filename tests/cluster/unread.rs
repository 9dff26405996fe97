//! Tests that a node keeps serving when its output cannot be written, that SIGHUP stops it cleanly, and that
//! it ignores signals that have no meaning for it.

use crate::{eventually, executable};
use merganser_client::Client;
use merganser_client::proto::KeyspaceSettings;
use merganser_launcher::Port;
use std::fs::OpenOptions;
use std::process::Stdio;
use tokio::process::Command;

#[tokio::test]
async fn a_node_keeps_serving_when_its_output_fails_and_stops_cleanly_on_sighup() {
    let directory = tempfile::tempdir().unwrap();
    let ports = Port::several(2).unwrap();
    let client = ports[0].address().to_string();
    let peer = ports[1].address();
    let config = directory.path().join("a.toml");
    let text = format!(
        "[node]\nname = \"a\"\n[cluster]\nname = \"unread\"\nsecret = \"sixteen bytes at least\"\n\
         members = [{{ name = \"a\", client_address = \"{client}\", peer_address = \"{peer}\" }}]\n\
         [storage]\ndir = \"data\"\n"
    );
    std::fs::write(&config, text).unwrap();
    // Every write to either stream fails, as with a full log disk. Only Linux has `/dev/full`; elsewhere, a
    // pipe without a reader has the same effect.
    let full = || match OpenOptions::new().write(true).open("/dev/full") {
        Ok(device) => Stdio::from(device),
        Err(_) => Stdio::from(std::io::pipe().unwrap().1),
    };
    let mut node = Command::new(executable());
    let node = node.arg("serve").arg("--config").arg(&config).current_dir(directory.path());
    let mut node = node.stdout(full()).stderr(full()).kill_on_drop(true).spawn().unwrap();

    eventually("the node serves", async || {
        let client = Client::connect([&client]).await?;
        let settings = KeyspaceSettings { n: 1, r: 1, w: 1, policy: "siblings".into(), ..Default::default() };
        let _ = client.admin().create_keyspace("kept", settings).await;
        client.keyspace("kept").put_blind("key", "value").await?;
        Ok(())
    })
    .await;
    assert!(node.try_wait().unwrap().is_none(), "the node ended");

    use rustix::process::Signal;
    let pid = rustix::process::Pid::from_raw(node.id().unwrap().try_into().unwrap()).unwrap();
    let send = |signal| rustix::process::kill_process(pid, signal).unwrap();
    // SIGXFSZ (a file exceeds `ulimit -f`), SIGUSR1 and SIGUSR2 would each terminate the process by default.
    [Signal::XFSZ, Signal::USR1, Signal::USR2].into_iter().for_each(send);
    let entry = Client::connect([&client]).await.unwrap().keyspace("kept").get("key").await.unwrap();
    assert!(entry.value().unwrap().is_some_and(|value| value == "value"), "{entry:?}");
    send(Signal::HUP);
    let ended = node.wait().await.unwrap();
    assert_eq!(ended.code(), Some(0), "{ended}");
}
