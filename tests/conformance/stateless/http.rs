//! Performs commands over HTTP.

use super::{argument, list, written};
use crate::rust::{decode, encode, text};
use anyhow::{Result, bail};
use bytes::Bytes;
use merganser_examples::local::LocalCluster;
use reqwest::{Certificate, Client, Identity, Method, RequestBuilder, Url};
use serde_json::{Value, json};

/// The fields of a command that are query parameters of the same name.
const PARAMETERS: [&str; 20] = [
    "retry_of_ms_ago",
    "observed",
    "require_read_quorum",
    "query",
    "extend_ttl",
    "sort_key",
    "ttl_ms",
    "expires_at_ms",
    "read",
    "write",
    "prefix",
    "from",
    "to",
    "cursor",
    "from_now",
    "segment",
    "segments",
    "refuse_overlap",
    "can_send_base",
    "with_base",
];

const BOUNDARY: &str = "conformance-boundary";

#[derive(Clone)]
pub(super) struct Http {
    client: Client,
    pub(super) address: String,
    /// The context of the last get, or of the last put through it.
    context: String,
    /// The value of that get or put, if it is accepted as a base.
    base: Option<Bytes>,
    merges_at_write: bool,
}

impl Http {
    pub(super) fn new(cluster: &LocalCluster) -> Result<Http> {
        #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let read = |name| std::fs::read(cluster.certificates().join(name));
        let client = Client::builder()
            .no_proxy()
            .tls_certs_only([Certificate::from_pem(&read("ca.crt")?)?])
            .identity(Identity::from_pem(&[read("tls.crt")?, read("tls.key")?].concat())?)
            .build()?;
        Ok(Http {
            client,
            address: cluster.addresses().remove(0),
            context: String::new(),
            base: None,
            merges_at_write: false,
        })
    }

    fn build(&self, method: Method, path: &str, command: &Value) -> Result<RequestBuilder> {
        let keyspace = text(&command["keyspace"]);
        let mut url = Url::parse(&format!("https://{}/v1/keyspaces/{keyspace}/{path}", self.address))?;
        url.query_pairs_mut().append_pair("timeout_ms", "20000");
        for name in PARAMETERS {
            if let Some(value) = argument(command, name) {
                url.query_pairs_mut().append_pair(name, &value);
            }
        }
        let mut request = self.client.request(method, url);
        for (field, header) in [("content_type", "Content-Type"), ("request_id", "Idempotency-Key")] {
            if let Some(value) = argument(command, field) {
                request = request.header(header, value);
            }
        }
        Ok(request)
    }

    fn write(&self, method: Method, command: &Value) -> Result<RequestBuilder> {
        let path = format!("keys/{}", escaped_key(command));
        let request = self.build(method.clone(), &path, command)?;
        Ok(match text(&command["mode"]) {
            "blind" => self.build(method, &format!("{path}?blind"), command)?,
            "if_absent" => request.header("If-None-Match", "*"),
            "if_unchanged" => request.header("If-Match", format!("\"{}\"", self.context)),
            "" | "base" => request,
            "empty_context" => request.header("Merganser-Context", ""),
            _ => request.header("Merganser-Context", &self.context),
        })
    }

    /// Sends a put or a patch. The base is withheld if the node would ask for it.
    async fn edit(&mut self, mut command: Value) -> Result<Value> {
        let mode = text(&command["mode"]).to_owned();
        let patch = Bytes::from(command["json"].to_string());
        let (method, part, content_type, body) = match text(&command["op"]) {
            "patch" => (Method::PATCH, "patch", "application/json-patch+json", patch),
            "merge_patch" => (Method::PATCH, "patch", "application/merge-patch+json", patch),
            _ => (Method::PUT, "value", "application/json", decode(&command["value"])),
        };
        let sends_base = ["saved", "base", "empty_context"].contains(&mode.as_str());
        let base = self.base.clone().filter(|_| sends_base || mode == "entry" || mode == "refuse_overlap");
        if mode == "refuse_overlap" {
            command["refuse_overlap"] = true.into();
        }
        if method == Method::PATCH {
            command["content_type"] = content_type.into();
        } else if base.is_some() {
            command["can_send_base"] = true.into();
        }
        let mut reply = json!({"problem": "base_needed"});
        if base.is_none() || (self.merges_at_write && !sends_base) {
            let response = self.write(method.clone(), &command)?.body(body.clone()).send().await?;
            reply = serde_json::from_slice(&response.bytes().await?)?;
        }
        if let Some(base) = base
            && reply["problem"] == "base_needed"
        {
            command["with_base"] = true.into();
            command["content_type"] = format!("multipart/form-data; boundary={BOUNDARY}").into();
            let mut form = String::new();
            for (name, value) in [(part, &body), ("base", &base)] {
                form += &format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n");
                form += &format!("Content-Type: {content_type}\r\n\r\n{}\r\n", str::from_utf8(value)?);
            }
            let response =
                self.write(method, &command)?.body(format!("{form}--{BOUNDARY}--\r\n")).send().await?;
            reply = serde_json::from_slice(&response.bytes().await?)?;
        }
        if reply["problem"].is_string() {
            return Ok(failure(&reply));
        }
        if mode == "entry" {
            self.context = text(&reply["context"]).into();
            self.base = self.base.is_some().then_some(body);
        }
        Ok(json!({"ok": written(&reply)}))
    }

    pub(super) async fn request(&mut self, command: &Value) -> Result<Value> {
        let op = text(&command["op"]);
        let key = escaped_key(command);
        let request = match op {
            "get" => self.build(Method::GET, &format!("keys/{key}?json"), command)?,
            "value" => self.build(Method::GET, &format!("keys/{key}"), command)?,
            "put" | "patch" | "merge_patch" => return self.edit(command.clone()).await,
            "delete" => self.write(Method::DELETE, command)?,
            "apply" => self
                .build(Method::POST, &format!("keys/{key}/apply"), command)?
                .body(decode(&command["operation"])),
            "query" => self.build(Method::GET, &format!("keys/{key}/query"), command)?,
            "scan" => return self.scan(command).await,
            "changes" => return self.changes(command).await,
            "set_change_feed" => return self.set_change_feed(command).await,
            _ => bail!("HTTP has no {op}"),
        };
        let response = request.send().await?;
        if op == "get" {
            let context = response.headers().get("Merganser-Context");
            self.context = context.map_or(Ok(""), |context| context.to_str())?.into();
        }
        if op == "value" && response.status() == reqwest::StatusCode::MULTIPLE_CHOICES {
            return Ok(json!({"error": "unresolved"}));
        }
        if op == "query" && response.status().is_success() {
            return Ok(json!({"ok": {"result": encode(&response.bytes().await?)}}));
        }
        let accepts_base = response.headers().contains_key("Merganser-Accepts-Base");
        let body: Value = serde_json::from_slice(&response.bytes().await?)?;
        if op == "get" {
            self.base = accepts_base.then(|| decode(&values(&body)[0]));
            self.merges_at_write = body["merges_at_write"] == true;
        }
        Ok(match body["problem"].as_str() {
            None if op == "apply" => {
                json!({"ok": {
                    "result": body["answer"]["result"],
                    "expires_at_ms": body["answer"]["expires_at_ms"],
                    "missed_read_quorum": body["missed_read_quorum"],
                    "observed": format!("{}:{}", text(&body["dot"]["actor"]), body["dot"]["counter"]),
                }})
            }
            None | Some("key_not_found") => {
                json!({"ok": {"values": values(&body), "siblings": body["siblings"], "revision": body["revision"]}})
            }
            Some(_) => failure(&body),
        })
    }

    async fn scan(&self, command: &Value) -> Result<Value> {
        let first = format!("scan?key={}", escaped_key(command));
        let mut path = first.clone();
        let mut items = Vec::new();
        loop {
            let response = self.build(Method::GET, &path, command)?.send().await?;
            let page: Value = serde_json::from_slice(&response.bytes().await?)?;
            if page["problem"].is_string() {
                return Ok(failure(&page));
            }
            for item in list(&page["items"]) {
                if item["problem"]["too_large"].is_object() {
                    return Ok(json!({"error": "too_large"}));
                }
                items.push(json!({"values": values(&item["reply"])}));
            }
            if text(&page["next"]).is_empty() {
                return Ok(json!({"ok": {"items": items}}));
            }
            path = format!("{first}&page={}", text(&page["next"]));
        }
    }

    async fn set_change_feed(&self, command: &Value) -> Result<Value> {
        let url = format!("https://{}/v1/keyspaces/{}", self.address, text(&command["name"]));
        let body = json!({"change_feed_ms": command["change_feed_ms"]}).to_string();
        let request =
            self.client.patch(url).header("Content-Type", "application/merge-patch+json").body(body);
        let reply: Value = serde_json::from_slice(&request.send().await?.bytes().await?)?;
        if reply["problem"].is_string() {
            return Ok(failure(&reply));
        }
        Ok(json!({"ok": {"change_feed_ms": reply["settings"]["change_feed_ms"].as_u64().unwrap_or(0)}}))
    }

    /// Polls the change feed until no more changes wait.
    async fn changes(&self, command: &Value) -> Result<Value> {
        let (mut command, mut events) = (command.clone(), Vec::new());
        command["cursor"] = hex::encode(decode(&command["cursor"])).into();
        loop {
            let response = self.build(Method::GET, "changes?wait_ms=0", &command)?.send().await?;
            let reply: Value = serde_json::from_slice(&response.bytes().await?)?;
            if reply["problem"].is_string() {
                return Ok(failure(&reply));
            }
            if reply["reset"] == true {
                events.push(json!({"type": "reset"}));
            }
            for item in list(&reply["items"]) {
                let kind = if item["reply"]["state"] == "found" { "changed" } else { "removed" };
                let values = values(&item["reply"]);
                events.push(
                    json!({"type": kind, "key": item["key"], "sort_key": item["sort_key"], "values": values}),
                );
            }
            if reply["listing_done"] == true {
                events.push(json!({"type": "listing_done"}));
            }
            events.push(json!({"type": "checkpoint", "cursor": {"hex": reply["cursor"]}}));
            if reply["more"] == false {
                return Ok(json!({"ok": {"events": events}}));
            }
            command["cursor"] = reply["cursor"].clone();
        }
    }

    /// Reads server-sent events until one says that the watcher is up to date.
    pub(super) async fn events(&self, watch: &Value) -> Result<Value> {
        let path = format!("watch?key={}", escaped_key(watch));
        let mut response = self.build(Method::GET, &path, watch)?.send().await?;
        if !response.status().is_success() {
            return Ok(failure(&serde_json::from_slice(&response.bytes().await?)?));
        }
        let mut unread = Vec::new();
        let mut events = Vec::new();
        let mut is_listing = false;
        while let Some(chunk) = response.chunk().await? {
            unread.extend_from_slice(&chunk);
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = unread.drain(..=end).collect();
                let Some(data) = line.strip_prefix(b"data: ") else { continue };
                let reply: Value = serde_json::from_slice(data)?;
                if reply["problem"].is_string() {
                    return Ok(failure(&reply));
                }
                for item in list(&reply["items"]) {
                    let kind = if values(&item["reply"]).is_empty() { "removed" } else { "changed" };
                    events.push(
                        json!({"type": kind, "sort_key": item["sort_key"], "values": values(&item["reply"])}),
                    );
                }
                is_listing = (is_listing || reply["reset"] == true) && reply["listing_done"] != true;
                if !is_listing && reply["more"] != true {
                    events.push(json!({"type": "synced", "cursor": reply["cursor"]}));
                    return Ok(json!({"ok": {"events": events}}));
                }
            }
        }
        bail!("the stream ended")
    }
}

fn escaped_key(command: &Value) -> String {
    decode(&command["key"]).iter().map(|byte| format!("%{byte:02x}")).collect()
}

fn values(reply: &Value) -> Vec<Value> {
    let mut values = Vec::new();
    for sibling in list(&reply["siblings"]) {
        if sibling["value"].is_string() {
            values.push(sibling["value"].clone());
        } else if sibling["value_hex"].is_string() {
            values.push(encode(&decode(&json!({"hex": sibling["value_hex"]}))));
        }
    }
    values
}

fn failure(problem: &Value) -> Value {
    let forgotten = problem["uncertain"]["cause"] == "forgotten";
    json!({"error": problem["problem"], "message": problem["detail"], "forgotten": forgotten})
}
