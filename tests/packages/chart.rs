//! Tests the Helm chart by rendering it with Helm and running its pods as processes on loopback.
//!
//! The test acts as the kubelet: it mounts a pod's volumes under a directory, maps its addresses to free
//! ports, and runs its command. Without `helm`, it prints a notice and is skipped, unless
//! `MERGANSER_HELM=required` is set, as in CI.

use crate::installed::{merganser, succeeds};
use crate::{eventually, file};
use anyhow::{Context as _, ensure};
use merganser_launcher::Port;
use serde_json::Value;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// The pods of all releases. Tests refer to them by their index.
const PODS: [&str; 7] = ["shop-0", "shop-1", "shop-2", "shop-3", "shop-eu-0", "shop-eu-1", "shop-us-0"];
/// The chart's ports for clients, peers and metrics.
const PORTS: [u16; 3] = [7401, 7501, 7601];
const KEYS: usize = 8;
/// A template that prints the chart's objects as JSON.
const AS_JSON: &str = r#"{{ $read := dict }}{{ range list "backup" "config" "nodes" }}
{{- $_ := set $read . (include (printf "%s/%s.yaml" $.Template.BasePath .) $ | fromYaml) }}
{{- end }}{{ toJson $read }}"#;

fn has_helm() -> bool {
    if Command::new("helm").arg("version").output().is_ok_and(|output| output.status.success()) {
        return true;
    }
    let message = "no `helm`: the chart is not tested";
    assert!(std::env::var_os("MERGANSER_HELM").is_none(), "{message}");
    // The test harness would hide `eprintln!`.
    let _ = writeln!(std::io::stderr(), "{message}");
    false
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// A pod's process, which is killed when the test ends.
struct Pod(Child);

impl Drop for Pod {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The release that was rendered last, in the namespace `default`. A Secret is a directory in `certs/nodes`.
struct Release {
    dir: tempfile::TempDir,
    /// For each pod, the local addresses that replace [`PORTS`].
    addresses: Vec<[String; 3]>,
    /// `backup` is the CronJob, `config` the ConfigMap, and `nodes` the StatefulSet.
    objects: Value,
}

impl Release {
    fn new() -> Release {
        let offsets = PORTS.map(|port| u8::try_from(port - PORTS[0]).unwrap());
        let mut addresses = Vec::new();
        for _ in PODS {
            let ports: [Port; 3] = Port::at_offsets(&offsets).unwrap().try_into().unwrap();
            addresses.push(ports.map(|port| port.leak().to_string()));
        }
        let release = Release { dir: tempfile::tempdir().unwrap(), addresses, objects: Value::Null };
        succeeds(
            Command::new("cp").arg("-R").arg(file("packaging/helm/merganser")).arg(release.path("chart")),
        );
        succeeds(Command::new("helm").args(["lint", "--strict"]).arg(release.path("chart")));
        fs::write(release.path("chart/templates/json.yaml"), AS_JSON).unwrap();
        let nodes = format!("cert node {} --address 127.0.0.1", PODS.join(" "));
        for words in ["cert ca shop", &nodes, "cert client operator"] {
            succeeds(merganser(release.dir.path()).args(words.split(' ')));
        }
        release
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    fn helm(&self, name: &str, values: &str) -> Command {
        fs::write(self.path("values.yaml"), values).unwrap();
        let words = "chart --namespace default --values values.yaml --show-only templates/json.yaml";
        let mut helm = Command::new("helm");
        helm.args(["template", name]).args(words.split(' ')).current_dir(&self.dir);
        helm
    }

    fn render(&mut self, values: &str) {
        self.render_as("shop", values);
    }

    fn render_as(&mut self, name: &str, values: &str) {
        let rendered = succeeds(&mut self.helm(name, values));
        self.objects =
            serde_json::from_str(rendered.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
    }

    fn spec(&self) -> &Value {
        &self.objects["nodes"]["spec"]["template"]["spec"]
    }

    /// Replaces Kubernetes paths and addresses with local ones. Names in the domain `example` become `localhost`.
    fn localize(&self, pod: usize, text: &str) -> String {
        let mut text = text.to_owned();
        for dir in ["/etc/merganser", "/var/lib/merganser"] {
            text = text.replace(dir, self.path(&format!("pod-{pod}{dir}")).to_str().unwrap());
        }
        for (place, port) in PORTS.iter().enumerate() {
            text = text.replace(&format!("0.0.0.0:{port}"), &self.addresses[pod][place]);
            for (name, addresses) in PODS.iter().zip(&self.addresses) {
                let (release, address) = (name.rsplit_once('-').unwrap().0, &addresses[place]);
                text = text.replace(&format!("{name}.{release}.default.svc:{port}"), address);
                let outside = address.replace("127.0.0.1", "localhost");
                text = text.replace(&format!("{name}.{release}.example:{port}"), &outside);
            }
        }
        text
    }

    /// Writes the contents of a pod's volumes where the pod mounts them.
    fn mount(&self, pod: usize) {
        let write = |path: &Path, content: &[u8]| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        };
        for mount in list(&self.spec()["containers"][0]["volumeMounts"]) {
            let at = PathBuf::from(self.localize(pod, text(&mount["mountPath"])));
            match list(&self.spec()["volumes"]).iter().find(|volume| volume["name"] == mount["name"]) {
                None => fs::create_dir_all(at.join("lost+found")).unwrap(),
                Some(volume) if volume["configMap"].is_object() => {
                    let config = &self.objects["config"];
                    assert_eq!(config["metadata"]["name"], volume["configMap"]["name"]);
                    let content = text(&config["data"][text(&mount["subPath"])]);
                    write(&at, self.localize(pod, content).as_bytes());
                }
                Some(volume) => {
                    for secret in list(&volume["projected"]["sources"]).iter().map(|source| &source["secret"])
                    {
                        let dir = self.path("certs/nodes").join(text(&secret["name"]));
                        for item in list(&secret["items"]) {
                            let content = fs::read(dir.join(text(&item["key"])));
                            write(&at.join(text(&item["path"])), &content.expect("the Secret has the key"));
                        }
                    }
                }
            }
        }
    }

    /// Starts a pod with fresh configuration mounts and its existing data volume.
    fn start(&self, pod: usize) -> Pod {
        let (name, set) = (PODS[pod], &self.objects["nodes"]);
        let (release, ordinal) = name.rsplit_once('-').unwrap();
        assert_eq!(set["metadata"]["name"], release);
        assert!(ordinal.parse::<u64>().unwrap() < set["spec"]["replicas"].as_u64().unwrap());
        let _ = fs::remove_dir_all(self.path(&format!("pod-{pod}/etc")));
        self.mount(pod);
        let container = &self.spec()["containers"][0];
        let expand = |word: &Value| self.localize(pod, &text(word).replace("$(MERGANSER_NODE__NAME)", name));
        let mut command = merganser(self.dir.path());
        command.args(list(&container["args"]).iter().map(expand)).env_clear();
        for variable in list(&container["env"]) {
            let is_pod_name = variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name";
            command.env(
                text(&variable["name"]),
                if is_pod_name { name.into() } else { expand(&variable["value"]) },
            );
        }
        let log = fs::File::create(self.path(&format!("pod-{pod}/log"))).unwrap();
        Pod(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    /// Runs the containers of the CronJob in order, and returns their output. Its Secret is in `certs/clients`.
    fn run_backup_job(&self, part: &str) -> String {
        let spec = &self.objects["backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"];
        let local = |word: &Value| {
            self.localize(PODS.len() - 1, &text(word).replace("$(PART)", part).replace("$(JOB)", "uid"))
        };
        let mount = PathBuf::from(local(&spec["initContainers"][0]["volumeMounts"][0]["mountPath"]));
        fs::create_dir_all(mount.parent().unwrap()).unwrap();
        let secret = self.path("certs/clients").join(text(&spec["volumes"][0]["secret"]["secretName"]));
        if !mount.exists() {
            std::os::unix::fs::symlink(secret, mount).unwrap();
        }
        let run = |container: &Value| {
            let fixed = list(&container["env"]).iter().filter(|it| it["value"].is_string());
            let variables = fixed.map(|it| (text(&it["name"]), local(&it["value"])));
            let mut command = merganser(self.dir.path());
            succeeds(command.args(list(&container["args"]).iter().map(local)).env_clear().envs(variables))
        };
        list(&spec["initContainers"]).iter().chain(list(&spec["containers"])).map(run).collect()
    }

    fn wait_for_log(&self, pod: usize, expected: &str) {
        eventually(expected, || {
            let log = fs::read_to_string(self.path(&format!("pod-{pod}/log")))?;
            ensure!(log.contains(expected), "{log}");
            Ok(())
        });
    }

    /// Runs an operator's command against a pod until it succeeds with the expected words in its output.
    fn run(&self, pod: usize, words: &str, expected: &str) -> String {
        eventually(words, || self.try_run(pod, words, expected))
    }

    fn try_run(&self, pod: usize, words: &str, expected: &str) -> anyhow::Result<String> {
        let mut command = merganser(self.dir.path());
        command.args(["--tls", "certs/clients/operator", "--node", &self.addresses[pod][0]]);
        let output = command.args(words.split(' ')).output()?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success() && stdout.contains(expected), "{output:?}");
        Ok(stdout)
    }

    /// Previews a membership change, commits it with the command that the preview prints, and waits for it to
    /// finish.
    fn change(&self, pod: usize, edit: &str) {
        // The end of a rebuild outdates an earlier preview, and the operator is then told to preview again.
        let commit = eventually(edit, || {
            let preview = self.run(pod, &format!("cluster preview {edit}"), "next: ");
            let commit = preview.rsplit_once("next: merganser ").unwrap().1.trim();
            self.try_run(pod, commit, "").map(|_| commit.to_owned())
        });
        self.run(pod, &format!("{commit} --wait"), "");
    }

    fn put_keys(&self, pod: usize, flags: &str) {
        for key in 0..KEYS {
            self.run(pod, format!("put carts key-{key} value-{key} --blind {flags}").trim_end(), "");
        }
    }

    /// Checks that the datacenter of a pod has its own copy of each key.
    fn check_local_keys(&self, pod: usize) {
        for key in 0..KEYS {
            self.run(pod, &format!("get carts key-{key} --read LOCAL_QUORUM"), &format!("value-{key}"));
        }
    }

    fn check_keys(&self, pod: usize) {
        for key in 0..KEYS {
            self.run(pod, &format!("get carts key-{key}"), &format!("value-{key}"));
        }
    }
}

#[test]
#[ignore = "long: needs Helm"]
fn the_chart_installs_three_nodes_grows_to_four_and_shrinks_to_three() {
    if !has_helm() {
        return;
    }
    let mut release = Release::new();
    let values = "cluster: shop\nsettings: {repair.arc_mb: 4096, repair.period_ms: 3600000, traces.ratio: 0.25, \
        storage.ballast_mb: 1, storage.log_file_mb: 4, log.level: info, tls.anonymous_clients: false}\n";
    release.render(&format!("{values}nodes: 3"));
    let founders = release.objects["config"].clone();
    assert_eq!(founders["immutable"], true);
    let mut pods: Vec<Pod> = (0..3).map(|pod| release.start(pod)).collect();
    (0..3).for_each(|pod| release.wait_for_log(pod, "ready: "));
    release.run(0, "keyspace create carts --policy lww", "");
    release.put_keys(0, "");

    assert!(release.objects["backup"]["kind"].is_null());
    release.render(&format!("{values}nodes: 3\nbackup: {{claim: backups, tlsSecret: operator}}"));
    assert_eq!(release.objects["backup"]["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"], 82_800);
    let log = release.run_backup_job("");
    assert!(log.contains("created backup 1: 8 keys") && log.contains("removed 0 backups"), "{log}");
    release.render(&format!("{values}nodes: 3\nbackup: {{claim: backups, tlsSecret: operator, parts: 2}}"));
    assert_eq!(release.objects["backup"]["spec"]["jobTemplate"]["spec"]["completions"], 2);
    assert!(release.run_backup_job("1").contains("removed nothing"));
    let log = release.run_backup_job("0");
    assert!(log.contains("created backup 2: 8 keys") && log.contains("removed 0 backups"), "{log}");
    assert!(release.run_backup_job("0").contains("removed 0 backups"), "a pod can be repeated");

    // From here on the nodes' Secrets have only the keys that cert-manager writes.
    fs::create_dir(release.path("certs/nodes/shared")).unwrap();
    for pod in 0..4 {
        let secret = release.path(&format!("certs/nodes/shop-{pod}/cluster.secret"));
        fs::rename(secret, release.path("certs/nodes/shared/cluster.secret")).unwrap();
    }
    let values = format!("{values}clusterSecret: shared\nfounders: 3\n");
    release.render(&format!("{values}nodes: 4"));
    assert_eq!(release.objects["config"], founders);
    pods.push(release.start(3));
    release.wait_for_log(3, "cluster invite");
    release.run(0, &format!("cluster invite shop-3 --address {} --configured", release.addresses[3][0]), "");
    release.change(0, "--add shop-3");

    // Replace a founder's pod and the new member's, as a rolling update would.
    for pod in [3, 2] {
        drop(pods.remove(pod));
        pods.insert(pod, release.start(pod));
        release.wait_for_log(pod, "ready: ");
    }
    release.check_keys(3);

    // The new member loses its volume, and rejoins automatically.
    drop(pods.remove(3));
    fs::remove_dir_all(release.path("pod-3/var")).unwrap();
    pods.push(release.start(3));
    release.check_keys(3);

    release.change(0, "--leave shop-3");
    assert!(eventually("the node that left ends", || pods[3].0.try_wait()?.context("it runs")).success());
    release.render(&format!("{values}nodes: 3"));
    assert_eq!(release.objects["config"], founders);
    drop(pods.remove(1));
    pods.insert(1, release.start(1));
    release.check_keys(1);
}

const FOUNDING: &str = "cluster: shop
settings: {storage.ballast_mb: 1, storage.log_file_mb: 4}
foundingReleases:
  - {release: shop-eu, datacenter: eu, nodes: 2, domain: shop-eu.example}
  - {release: shop-us, datacenter: us, nodes: 1, domain: shop-us.example}
";

#[test]
#[ignore = "long: needs Helm"]
fn two_releases_found_a_cluster_across_datacenters() {
    if !has_helm() {
        return;
    }
    let mut release = Release::new();
    release.render_as("shop-eu", &format!("{FOUNDING}nodes: 2"));
    let _eu = [4, 5].map(|pod| release.start(pod));
    release.render_as("shop-us", &format!("{FOUNDING}nodes: 1"));
    let _us = release.start(6);
    release.run(4, "keyspace create carts --policy lww --copies eu=2,us=1", "");
    release.put_keys(4, "--write EACH_QUORUM");
    release.check_local_keys(6);
}

#[test]
#[ignore = "long: needs Helm"]
fn a_release_adds_a_datacenter_to_a_running_cluster() {
    if !has_helm() {
        return;
    }
    let mut release = Release::new();
    let values = "cluster: shop\nsettings: {storage.ballast_mb: 1, storage.log_file_mb: 4}\n";
    release.render(&format!("{values}nodes: 2"));
    let founders = release.objects["config"].clone();
    let mut pods = vec![release.start(0), release.start(1)];
    release.run(0, "keyspace create carts --policy lww --n 2", "");
    release.put_keys(0, "");

    // The founders move to names that the new datacenter can resolve.
    release.render(&format!("{values}nodes: 2\ndomain: shop.example"));
    assert_eq!(release.objects["config"], founders);
    for pod in [1, 0] {
        drop(pods.remove(pod));
        pods.insert(pod, release.start(pod));
        release.wait_for_log(pod, "ready: ");
    }
    release.run(1, "cluster topology", &release.localize(0, "shop-0.shop.example:7401"));

    let joining = "nodes: 1\ndatacenter: us\ndomain: shop-us.example
foundingReleases: [{release: shop, datacenter: default, nodes: 2, domain: shop.example}]";
    release.render_as("shop-us", &format!("{values}{joining}"));
    pods.push(release.start(6));
    release.wait_for_log(6, "cluster invite");
    let address = release.localize(6, "shop-us-0.shop-us.example:7401");
    release.run(0, &format!("cluster invite shop-us-0 --address {address} --datacenter us --configured"), "");
    release.change(0, "--add shop-us-0 --copies carts:default=2,us=1");
    release.check_local_keys(6);
}

#[test]
#[ignore = "long: needs Helm"]
fn the_founders_of_an_installed_release_render_as_they_did() {
    if !has_helm() {
        return;
    }
    let installed = "[cluster]
name = \"merganser\"

[[cluster.members]]
name = \"shop-0\"
client_address = \"shop-0.shop.default.svc:7401\"
peer_address = \"shop-0.shop.default.svc:7501\"
";
    let mut release = Release::new();
    for values in [
        "nodes: 1",
        "{nodes: 2, founders: 1, datacenter: default, domain: shop.example}",
        "foundingReleases: [{release: shop, datacenter: default, nodes: 1, domain: shop.default.svc}]",
    ] {
        release.render(values);
        let expected = serde_json::json!({"count": "1", "node.toml": installed});
        assert_eq!(release.objects["config"]["data"], expected, "{values}");
    }
}

#[test]
#[ignore = "long: needs Helm"]
fn contradictory_datacenters_are_refused() {
    if !has_helm() {
        return;
    }
    let release = Release::new();
    for (name, values, advice) in [
        ("shop-ap", "", "set `datacenter` to join"),
        ("shop-eu", "datacenter: ap", "choose another release name"),
        ("shop-eu", "founders: 3", "leave `founders` out"),
        ("shop-eu", "  - {release: shop-us, datacenter: ap, nodes: 1, domain: a}", "lists shop-us twice"),
        ("shop-ap", "datacenter: AP", "pattern"),
    ] {
        let output = release.helm(name, &format!("{FOUNDING}{values}")).output().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(advice),
            "{output:?}"
        );
    }
}

#[test]
#[ignore = "long: needs Helm"]
fn nodes_share_a_host_only_on_request() {
    if !has_helm() {
        return;
    }
    let mut release = Release::new();
    // `helm upgrade --reuse-values` leaves the value unset.
    for values in ["nodes: 3", "allowSharedHosts: null"] {
        release.render(values);
        let rule = &release.spec()["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            [0];
        assert_eq!(rule["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(rule["labelSelector"], release.objects["nodes"]["spec"]["selector"]);
    }
    release.render("allowSharedHosts: true");
    assert!(release.spec()["affinity"].is_null());
}

#[test]
#[ignore = "long: needs Helm"]
fn a_backup_job_has_a_valid_name_and_keeps_its_failed_pods() {
    if !has_helm() {
        return;
    }
    let mut release = Release::new();
    release.render_as(&"a".repeat(53), "backup: {claim: backups, tlsSecret: operator, parts: 256}");
    let cron_job = &release.objects["backup"];
    // Kubernetes appends the time in minutes, and the part's index.
    assert!(format!("{}-30000000-255", text(&cron_job["metadata"]["name"])).len() <= 63);
    assert_eq!(cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["restartPolicy"], "Never");
}
