//! `merganser dev --demo`: a guided demo of conflict resolution on a running cluster.
//!
//! The demo partitions the network, makes the same kind of change on both sides, and shows six outcomes: last
//! writer wins, unresolved siblings, two built-in CRDTs, Automerge, and a plugin that is generated and built
//! on the spot.
//!
//! It shows only real commands of this executable, which a user could type, and their real output. It checks
//! every result that it describes, and fails if one differs. Afterwards the network is healed and the demo's
//! keyspaces remain.

mod plugin;
mod presenter;
mod text;

use super::supervisor::Supervisor;
use anyhow::bail;
use merganser_client::{Resolution, proto::node_status::Link};
use presenter::Presenter;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How long the nodes may take to detect that a network partition has begun or ended.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the nodes may take to compile the built-in plugins.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);

// The prefix leaves the plain names to the README, the tutorials and the examples, which use the same cluster.
const PROFILES: &str = "demo-profiles";
const CARTS: &str = "demo-carts";
const LISTS: &str = "demo-lists";
const VISITS: &str = "demo-visits";
const NOTES: &str = "demo-notes";

/// One row of the table at the end.
struct Outcome {
    keyspace: &'static str,
    policy: String,
    here: &'static str,
    there: &'static str,
}

/// Runs the demo.
pub(super) async fn run(supervisor: &mut Supervisor) -> anyhow::Result<()> {
    if supervisor.names().len() < 3 {
        bail!("the demo needs three nodes");
    }
    if supervisor.has_several_datacenters() {
        bail!("the demo needs a cluster with one datacenter; choose another --dir");
    }
    let began = Instant::now();
    let mut presenter = Presenter::new(supervisor)?;
    presenter.title("A demo of conflict resolution");
    presenter.say(
        "You can type every command below yourself, in another terminal, now or later.\n\
         All output is what the command really printed.",
    );
    presenter.print_setup();

    prepare(&mut presenter).await?;
    partition_and_write(&mut presenter).await?;
    heal_and_read(&mut presenter).await?;
    let policy = plugin::resolve_cart(&mut presenter).await?;
    agree(&mut presenter, policy).await?;
    presenter.say(&format!("The demo took {:.1} s.", began.elapsed().as_secs_f64()));
    Ok(())
}

/// Creates keyspaces with different policies, and writes their initial values.
async fn prepare(presenter: &mut Presenter<'_>) -> anyhow::Result<()> {
    presenter.title("1. Each keyspace chooses how conflicts are resolved");
    presenter.say(
        "A keyspace sets the number of replicas, how many must respond, and the conflict policy.\n\
         With quorums of one (--r 1 --w 1), both sides of a network partition can keep writing.",
    );
    for (name, policy) in [
        (PROFILES, "lww"),
        (CARTS, "siblings"),
        (LISTS, "lattice:or-set"),
        (VISITS, "lattice:pn-counter"),
        (NOTES, "lattice:automerge"),
    ] {
        // The keyspace may exist from an earlier run.
        let verb = if presenter.has_keyspace(name).await? { "set" } else { "create" };
        let mut command = vec!["keyspace", verb, name, "--policy", policy, "--r", "1", "--w", "1"];
        if name == CARTS {
            // A three-way plugin is attached after the conflict, and needs the cart that both sides started from.
            command.extend(["--ancestors", "8"]);
        }
        presenter.run_quietly(&command).await?;
    }
    presenter
        .say("Each node compiles the plugins of these policies, once. Then we write some initial values:");
    wait_for_plugins(presenter).await?;
    presenter.choose_key(&[PROFILES, CARTS, LISTS, VISITS, NOTES]).await?;
    presenter
        .run(&["put", CARTS, presenter.key(), r#"{"milk":1,"tea":2}"#, "--blind", "--write", "ALL"])
        .await?;
    presenter
        .run(&["apply", LISTS, presenter.key(), r#"{"add":["milk","bread"]}"#, "--write", "ALL"])
        .await?;
    presenter.run(&["apply", VISITS, presenter.key(), "+10", "--write", "ALL"]).await?;
    presenter.put_file(NOTES, "note.automerge", text::NOTE, &["--write", "ALL"]).await
}

/// Waits until every node has compiled the plugins. Until then, values are stored without validation.
async fn wait_for_plugins(presenter: &Presenter<'_>) -> anyhow::Result<()> {
    let deadline = Instant::now() + COMPILE_TIMEOUT;
    let client = presenter.client().connect([presenter.address(&presenter.names()[0])?]).await?;
    loop {
        let keyspaces = client.admin().keyspaces().await?;
        let waiting = keyspaces.iter().filter_map(|keyspace| keyspace.prepared.as_ref()?.waiting.first());
        match waiting.collect::<BTreeSet<_>>() {
            waiting if waiting.is_empty() => return Ok(()),
            waiting if Instant::now() > deadline => bail!("still compiling plugins: {waiting:?}"),
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

/// Partitions the network, and writes on both sides.
async fn partition_and_write(presenter: &mut Presenter<'_>) -> anyhow::Result<()> {
    presenter.title("2. The network is partitioned, and both sides keep writing");
    let (left, right) = presenter.sides();
    let groups: Vec<BTreeSet<String>> = vec![[left.clone()].into(), right.iter().cloned().collect()];
    let said = presenter.supervisor().partition(&groups, false);
    presenter.console(&format!("cut {left} | {}", right.join(" ")), &said);
    // From then on, a client on one side is routed only to nodes on that side.
    wait_for_links(presenter, |from, to| (*from == left) == (*to == left)).await?;

    let (here, there) = (presenter.address(&left)?, presenter.address(&right[0])?);
    presenter.say(&format!("Ada is on the side of node {left}. Everything she writes is acknowledged:"));
    presenter
        .run(&["put", PROFILES, presenter.key(), "ada: gone fishing", "--blind", "--node", &here])
        .await?;
    presenter.run(&["put", CARTS, presenter.key(), r#"{"milk":1}"#, "--read-first", "--node", &here]).await?;
    presenter.run(&["apply", LISTS, presenter.key(), r#"{"add":"tea"}"#, "--node", &here]).await?;
    presenter.run(&["apply", VISITS, presenter.key(), "+5", "--node", &here]).await?;
    edit(presenter, "ada", &here, text::ADA).await?;

    presenter.say(&format!("Ben is on the other side, at node {}, and sees none of her writes:", right[0]));
    presenter
        .run(&["put", PROFILES, presenter.key(), "ben: back in town", "--blind", "--node", &there])
        .await?;
    let cart = r#"{"milk":1,"tea":2,"eggs":6}"#;
    presenter.run(&["put", CARTS, presenter.key(), cart, "--read-first", "--node", &there]).await?;
    presenter.run(&["apply", LISTS, presenter.key(), r#"{"remove":"bread"}"#, "--node", &there]).await?;
    presenter.run(&["apply", VISITS, presenter.key(), "+3", "--node", &there]).await?;
    edit(presenter, "ben", &there, text::BEN).await?;
    Ok(())
}

/// Heals the network partition, and shows the result of each policy.
async fn heal_and_read(presenter: &mut Presenter<'_>) -> anyhow::Result<()> {
    presenter.title("3. The partition heals: which writes survive?");
    let said = presenter.supervisor().heal();
    presenter.console("heal", &said);
    wait_for_links(presenter, |_, _| true).await?;

    presenter.say(
        "`lww`: the last writer wins, by the clocks of two machines. Ada's write was acknowledged, but\n\
         is lost. Most stores do this everywhere; here it is one policy among others:",
    );
    presenter
        .run_and_expect(&["get", PROFILES, presenter.key(), "--read", "ALL"], "ben: back in town")
        .await?;
    presenter.say(
        "`siblings`: Ada removed the tea and Ben added eggs. Neither saw the other's cart, so the store\n\
         keeps both. The reader gets both, and a context that covers both:",
    );
    let seen = presenter.run(&["get", CARTS, presenter.key(), "--siblings", "--read", "ALL"]).await?;
    presenter.expect(&seen, r#"{\"milk\":1}"#)?;
    presenter.expect(&seen, "eggs")?;
    presenter.say("`or-set`: a built-in CRDT plugin. Tea was added and bread removed; both changes apply:");
    presenter
        .run_and_expect(&["query", LISTS, presenter.key(), "--read", "ALL"], r#"["milk","tea"]"#)
        .await?;
    presenter.say("`pn-counter`: 10 at the start, plus 5 on one side and 3 on the other:");
    presenter.run_and_expect(&["query", VISITS, presenter.key(), "--read", "ALL"], "18").await?;
    presenter.say("`automerge`: one text, edited on both sides; both edits are in it:");
    let text = presenter.run(&["query", NOTES, presenter.key(), "text", "--read", "ALL"]).await?;
    presenter.expect(&text, "Our trip to the lakes\n")?;
    presenter.expect(&text, "Ada: by train!\n")
}

/// Queries every node directly, and shows that all give the same answers.
async fn agree(presenter: &mut Presenter<'_>, policy: String) -> anyhow::Result<()> {
    presenter.title("5. Every node gives the same answers");
    let outcomes = [
        Outcome { keyspace: PROFILES, policy: "lww".into(), here: "gone fishing", there: "back in town" },
        Outcome { keyspace: CARTS, policy, here: "remove tea", there: "add eggs" },
        Outcome { keyspace: LISTS, policy: "lattice:or-set".into(), here: "add tea", there: "remove bread" },
        Outcome { keyspace: VISITS, policy: "lattice:pn-counter".into(), here: "+5", there: "+3" },
        Outcome { keyspace: NOTES, policy: "lattice:automerge".into(), here: "a line", there: "the title" },
    ];
    let names = presenter.names();
    let mut rows = Vec::new();
    for outcome in outcomes {
        let answer = same_everywhere(presenter, &names, outcome.keyspace).await?;
        let (here, there) = (outcome.here.to_owned(), outcome.there.to_owned());
        rows.push(vec![outcome.keyspace.to_owned(), outcome.policy, here, there, answer]);
    }
    let everyone = format!("{} answer", names.join(", "));
    presenter.table(&["KEYSPACE", "POLICY", "ADA", "BEN", &everyone], rows);
    Ok(())
}

/// Polls until all nodes give the same answer, and returns it. The earlier reads repair lagging replicas
/// asynchronously, so this may take a moment.
async fn same_everywhere(
    presenter: &Presenter<'_>,
    names: &[String],
    keyspace: &str,
) -> anyhow::Result<String> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    loop {
        let mut answers = BTreeSet::new();
        for name in names {
            answers.insert(ask(presenter, name, keyspace).await?);
        }
        match answers.pop_first() {
            Some(answer) if answers.is_empty() => return Ok(answer),
            _ if Instant::now() > deadline => bail!("the nodes answer differently in `{keyspace}`"),
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

/// Returns the answer of node `name`, on one line.
async fn ask(presenter: &Presenter<'_>, name: &str, keyspace: &str) -> anyhow::Result<String> {
    let address = presenter.address(name)?;
    let client = presenter.client().connect([address]).await?;
    let keys = client.keyspace(keyspace);
    let path = match keyspace {
        LISTS | VISITS => "",
        NOTES => "text",
        _ => {
            let entry = keys.get(presenter.key()).await?;
            if let Resolution::Unresolved { reason } = entry.resolution() {
                bail!("{name} cannot resolve the cart: {reason}");
            }
            return Ok(entry.value()?.map(|value| line(value)).unwrap_or_default());
        }
    };
    Ok(line(&keys.query(presenter.key(), path).await?.result))
}

fn line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end().replace('\n', " / ")
}

/// Simulates one person's edit: fetches the document, and puts the recorded changes.
async fn edit(presenter: &mut Presenter<'_>, who: &str, address: &str, changes: &[u8]) -> anyhow::Result<()> {
    presenter.get_file(NOTES, &format!("{who}.automerge"), &["--node", address]).await?;
    presenter.put_file(NOTES, &format!("{who}.changes"), changes, &["--node", address]).await
}

/// Waits until each node is connected to exactly those peers for which `joined` returns true.
async fn wait_for_links(
    presenter: &mut Presenter<'_>,
    joined: impl Fn(&String, &String) -> bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    for name in presenter.names() {
        let address = presenter.address(&name)?;
        let client = presenter.client().connect([address.clone()]).await?;
        loop {
            let status = client.admin().status_of(&address).await?;
            let others = status.nodes.iter().filter(|node| node.name != name);
            if others.into_iter().all(|node| (node.link() == Link::Up) == joined(&name, &node.name)) {
                break;
            }
            if Instant::now() > deadline {
                bail!("{name} did not detect the change in connectivity in time");
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}
