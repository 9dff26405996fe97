//! Checks that the OpenAPI document still has every released route, parameter, header and field.
//!
//! The node builds that document from the table that also routes its requests. The `http` lines of
//! `commands.txt` check real responses.

use crate::{
    dev::Dev,
    release::{Recording, assert_kept, program},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
};

const HTTP: &str = "http.txt";

pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) header_names: Vec<String>,
    pub(crate) body: String,
}

/// Sends a request that is written as `METHOD PATH` or `METHOD PATH BODY`.
pub(crate) fn send(address: &str, request: &str) -> Response {
    let (method, rest) = request.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let length = body.len();
    // With HTTP/1.0, the response is not chunked, and ends with the connection.
    let request =
        format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}");
    let mut connection = TcpStream::connect(address).unwrap();
    connection.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    Response {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        header_names: head
            .lines()
            .skip(1)
            .map(|line| line.split(':').next().unwrap().to_lowercase())
            .collect(),
        body: body.into(),
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Adds a line for the type of `schema`, and lines for its values and fields. `?` marks an optional field.
fn add_schema(path: &str, schema: &Value, lines: &mut BTreeSet<String>) {
    if schema["type"] == "array" {
        return add_schema(&format!("{path}[]"), &schema["items"], lines);
    }
    let kind = schema["$ref"].as_str().or(schema["type"].as_str()).unwrap_or("any");
    lines.insert(format!("{path}: {}", kind.trim_start_matches("#/components/schemas/")));
    for value in items(&schema["enum"]) {
        lines.insert(format!("{path} = {value}"));
    }
    for (name, field) in entries(&schema["properties"]) {
        let mark = if items(&schema["required"]).any(|required| required == name) { "" } else { "?" };
        add_schema(&format!("{path}.{name}{mark}"), field, lines);
    }
}

fn add_operation(route: &str, operation: &Value, lines: &mut BTreeSet<String>) {
    let id = operation["operationId"].as_str().unwrap();
    let mut required = BTreeSet::new();
    for parameter in items(&operation["parameters"]) {
        let name = parameter["name"].as_str().unwrap();
        let place = parameter["in"].as_str().unwrap();
        add_schema(&format!("{id} {place} {name}"), &parameter["schema"], lines);
        if parameter["required"] == true {
            required.insert(name);
        }
    }
    // These share a line, so that a new required parameter is noticed too.
    lines.insert(format!("{id} is {route} and requires {required:?}"));
    for (media_type, content) in entries(&operation["requestBody"]["content"]) {
        add_schema(&format!("{id} request {media_type}"), &content["schema"], lines);
    }
    for (status, response) in entries(&operation["responses"]) {
        for (name, _) in entries(&response["headers"]) {
            lines.insert(format!("{id} {status} header {name}"));
        }
        for (media_type, content) in entries(&response["content"]) {
            add_schema(&format!("{id} {status} {media_type}"), &content["schema"], lines);
        }
    }
}

fn describe(document: &Value) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            add_operation(&format!("{} {path}", method.to_uppercase()), operation, &mut lines);
        }
    }
    for (name, schema) in entries(&document["components"]["schemas"]) {
        add_schema(name, schema, &mut lines);
    }
    lines
}

/// Returns whether a recorded line still holds. A list of values may have been widened to any string.
fn holds(recorded: &str, today: &BTreeSet<String>) -> bool {
    if today.contains(recorded) {
        return true;
    }
    let Some((path, _)) = recorded.split_once(" = ") else { return false };
    let value = format!("{path} = ");
    today.contains(&format!("{path}: string")) && !today.iter().any(|line| line.starts_with(&value))
}

fn served_by(program: &Path) -> BTreeSet<String> {
    let dev = Dev::start(program);
    let response = send(&dev.addresses("client")[0], "GET /v1/openapi.json");
    assert_eq!(response.status, 200);
    describe(&serde_json::from_str(&response.body).unwrap())
}

#[test]
#[ignore = "long: runs real nodes for the recorded releases"]
fn released_http_routes_are_served() {
    if let Some(recording) = Recording::of(HTTP) {
        recording.write_lines(HTTP, served_by(&recording.program));
    }
    let today = served_by(program());
    assert_kept(|release| {
        if release.is_before("0.1.2") {
            return Vec::new();
        }
        release.read(HTTP).lines().filter(|line| !holds(line, &today)).map(String::from).collect()
    });
}

#[test]
fn breaking_parameters_are_noticed() {
    let route = |parameters: Value| {
        describe(
            &json!({ "paths": { "/keys": { "get": { "operationId": "scan", "parameters": parameters } } } }),
        )
    };
    let parameter = |name: &str, kind: &str, required: bool| json!({ "name": name, "in": "query", "required": required, "schema": { "type": kind } });
    let limit = parameter("limit", "integer", false);
    let released = route(json!([limit]));
    for (today, is_kept) in [
        (json!([parameter("new", "string", false), limit]), true),
        (json!([parameter("new", "string", true), limit]), false),
        (json!([parameter("limit", "boolean", false)]), false),
        (json!([]), false),
    ] {
        let lines = route(today.clone());
        assert_eq!(released.iter().all(|line| holds(line, &lines)), is_kept, "{today}");
    }
}

#[test]
fn lost_values_are_noticed() {
    for (today, is_kept) in [
        (json!({ "type": "string", "enum": ["sloppy", "strict"] }), true),
        (json!({ "type": "string" }), true),
        (json!({ "type": "string", "enum": ["sloppy"] }), false),
        (json!({ "type": "boolean" }), false),
    ] {
        let mut lines = BTreeSet::new();
        add_schema("quorums", &today, &mut lines);
        assert_eq!(holds(r#"quorums = "strict""#, &lines), is_kept, "{today}");
    }
}
