//! Builds the OpenAPI document from the table of routes and the messages' descriptors.

use super::json::{self, Field, HEX_SUFFIX};
use super::params::{Kind, Param, Place, QUORUM_LEVELS};
use super::routes::{self, Body, Reply, Route};
use super::{browser, documents, failure, watch};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

const HEX_PATTERN: &str = "^([0-9a-fA-F]{2})*$";
const ABOUT: &str = "Merganser's HTTP API. Unknown query parameters and JSON fields are refused. A `GET` also \
    answers `HEAD`. In a query, `+` is a space. In JSON, a key or value that is not text is hexadecimal, in a \
    field whose name ends in `_hex`. The schemas are those of the gRPC API, to which their descriptions refer.";

/// Returns the document, in JSON.
pub(super) fn document() -> Bytes {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| json::to_bytes(&build()).into());
    DOCUMENT.clone()
}

fn build() -> Value {
    let mut schemas = Schemas::default();
    let mut paths = json!({});
    for route in routes::all() {
        paths[route.path][route.method.to_lowercase()] = operation(route, &mut schemas);
    }
    let error = error_schema(&mut schemas);
    schemas.0.insert("Error".into(), error);
    json!({
        "openapi": "3.0.3",
        "info": { "title": "Merganser", "version": env!("CARGO_PKG_VERSION"), "description": ABOUT },
        "paths": paths,
        // A client certificate, or nothing in a cluster without users, can take the token's place.
        "security": [{}, { "token": [] }],
        "components": {
            "schemas": schemas.0,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.summary,
        "parameters": route.params.iter().copied().map(parameter).collect::<Vec<_>>(),
        "responses": responses(route, schemas),
    });
    match route.body {
        Body::None => {}
        Body::Raw(_, bytes_max) if route.method == "PATCH" => {
            operation["requestBody"] = json!({
                "description": format!("The patch, of at most {bytes_max} bytes."),
                "required": true,
                "content": {
                    documents::MERGE_PATCH: { "schema": {} },
                    documents::JSON_PATCH: { "schema": { "type": "array", "items": { "type": "object" } } },
                },
            });
        }
        Body::Raw(what, bytes_max) => {
            operation["requestBody"] = json!({
                "description": format!("The {what}, of at most {bytes_max} bytes and with any content type."),
                "content": { browser::BINARY: binary() },
            });
        }
        Body::Json(request, _) => {
            let mut properties = Map::new();
            for (field, _) in json::body_fields(request) {
                schemas.add_property(&mut properties, field);
                let schema = &mut properties[&field.name];
                if schema.get("$ref").is_some() {
                    continue;
                }
                schema["nullable"] = true.into();
                if let Some(Value::Array(names)) = schema.get_mut("enum") {
                    names.retain(|name| name != "unspecified");
                    names.push(Value::Null);
                }
            }
            let schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
            operation["requestBody"] = json!({ "content": { json::CONTENT_TYPE: { "schema": schema } } });
        }
    }
    if let Body::Raw(what, _) = route.body
        && route.params.iter().any(|param| param.name == documents::WITH_BASE.name)
    {
        let parts = json!({ what: binary()["schema"], "base": binary()["schema"] });
        operation["requestBody"]["content"]["multipart/form-data"] =
            json!({ "schema": { "type": "object", "properties": parts, "required": [what, "base"] } });
    }
    operation
}

fn binary() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

fn parameter(param: &Param) -> Value {
    let schema = match param.kind {
        Kind::Flag => json!({ "type": "boolean" }),
        Kind::U32 => unsigned(u32::MAX.into()),
        Kind::I64 => unsigned(i64::MAX.cast_unsigned()),
        Kind::Text | Kind::Bytes | Kind::Tags => json!({ "type": "string" }),
        Kind::Hex => json!({ "type": "string", "pattern": HEX_PATTERN }),
        Kind::Choice(words) => json!({ "type": "string", "enum": words }),
        Kind::Quorum => {
            json!({ "type": "string", "pattern": format!("^({}|[0-9]+)$", QUORUM_LEVELS.join("|")) })
        }
    };
    let place = match param.place {
        Place::Path => "path",
        Place::Query | Place::Required | Place::Repeated => "query",
        Place::Header => "header",
    };
    json!({
        "name": param.name,
        "in": place,
        "required": matches!(param.place, Place::Path | Place::Required),
        "description": param.about,
        "schema": if param.place == Place::Repeated { json!({ "type": "array", "items": schema }) } else { schema },
    })
}

fn unsigned(max: u64) -> Value {
    if max == u64::MAX {
        json!({ "type": "integer", "format": "int64", "minimum": 0 })
    } else {
        json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": max })
    }
}

fn responses(route: &Route, schemas: &mut Schemas) -> Value {
    let header = |about: &str| json!({ "description": about, "schema": { "type": "string" } });
    let context = json!({
        "Merganser-Context": header("The context, to send with the next write of this key."),
        "ETag": header("The context in quotes, for `If-Match`."),
    });
    let mut read = context.clone();
    read["Merganser-Sloppy"] = header("`true` if a fallback replica counted toward the quorum.");
    let mut content = |name| json!({ json::CONTENT_TYPE: { "schema": schemas.reference(name) } });
    let error = |about: &str| {
        let schema = json!({ "schema": { "$ref": "#/components/schemas/Error" } });
        json!({ "description": about, "content": { failure::CONTENT_TYPE: schema } })
    };
    let missing = error("The keyspace or key does not exist. A deleted key still has the context's headers.");
    let mut responses = match route.reply {
        Reply::Value => {
            let mut value = read.clone();
            read["Merganser-Unresolved"] =
                header("`true` if the plugin failed, or some operands are not merged.");
            value["Merganser-Discarded"] =
                header("What the merge for this read discarded: a JSON array of paths, or `unknown`.");
            value["Merganser-Accepts-Base"] = header("`true` if a write may send this value as its base.");
            value["Merganser-Revision"] = header("In an atomic keyspace, the fencing token of the value.");
            value["Accept-Patch"] = header("The patch formats, if the keyspace merges at write.");
            value["Merganser-Expires-At-Ms"] = header("The Unix time, in milliseconds, at which it expires.");
            json!({
                "200": {
                    "description": "The value with its stored content type, or a `GetReply` if `json` is set.",
                    "headers": value,
                    "content": { "*/*": {} },
                },
                "300": {
                    "description": "The key has siblings or unmerged operands. Merge siblings, and put the result with this context.",
                    "headers": read,
                    "content": content("GetReply"),
                },
                "404": missing,
            })
        }
        Reply::Result => json!({
            "200": {
                "description": "The result, in the plugin's format.",
                "headers": read,
                "content": { "text/plain": { "schema": { "type": "string" } }, browser::BINARY: binary() },
            },
            "404": missing,
            "409": error("The key is unresolved, so the result would lack some writes."),
        }),
        Reply::Written => {
            let mut written = context;
            written["ETag"] =
                header("The context in quotes, for `If-Match`. Absent after a merge or a patch.");
            written["Merganser-Revision"] = header("In an atomic keyspace, the fencing token of the write.");
            written["Merganser-Request-Id"] = header("The id of the write.");
            written["Merganser-Warning"] =
                header("The write succeeded, but the client should change something.");
            json!({
                "200": { "description": "Written.", "headers": written, "content": content("WriteReply") },
                "504": error("The write may have been applied. Retry with `request_id` as `Idempotency-Key`."),
            })
        }
        Reply::Json(name) => json!({ "200": { "description": "Done.", "content": content(name) } }),
        Reply::Created(name) => json!({ "201": { "description": "Created.", "content": content(name) } }),
        Reply::Events => {
            schemas.reference("WatchReply");
            let about = "Server-sent events. The data of each is a `WatchReply`, and its id is the cursor. A \
                failure ends the stream with an event of the type `problem`, whose data is an `Error`. With \
                `Accept: text/event-stream`, so does a temporary failure at the start.";
            json!({ "200": { "description": about, "content": { watch::CONTENT_TYPE: {} } } })
        }
        Reply::File(kind) => json!({ "200": { "description": "The file.", "content": { kind: {} } } }),
        Reply::Document => {
            json!({ "200": { "description": "This document.", "content": { json::CONTENT_TYPE: {} } } })
        }
    };
    if route.params.iter().any(|param| param.name == "If-Match") {
        responses["412"] = error("The condition does not hold. Nothing was written.");
        if route.is_read() {
            let headers = responses["200"]["headers"].clone();
            responses["304"] =
                json!({ "description": "The key matches `If-None-Match`.", "headers": headers });
        } else {
            responses["428"] =
                error("The write needs a context, a condition or `blind`; or it needs its base.");
        }
    }
    if route.method == "PATCH" {
        responses["409"] =
            error("The key is unresolved, a `test` failed, or the patch does not fit the document.");
        responses["415"] = error("The content type is not that of a patch.");
    }
    responses["default"] = error("A failure. `effect` and `retry` say what to do.");
    responses
}

/// Returns the schema of `application/problem+json` bodies.
fn error_schema(schemas: &mut Schemas) -> Value {
    let mut properties = Map::new();
    let fields = json::message("Problem").fields.iter();
    for field in fields.filter(|field| !failure::OMITTED_FIELDS.contains(&field.name.as_str())) {
        schemas.add_property(&mut properties, field);
    }
    let problem = format!(
        "The name of the field that has the details, such as `changed`. For a failure without details, the name \
         of a gRPC code, such as `already_exists`, or one of {}.",
        failure::REFUSALS.map(|(name, _)| format!("`{name}`")).join(", ")
    );
    for (name, kind, about) in [
        ("title", "string", "The reason phrase of the status."),
        ("status", "integer", "The HTTP status."),
        ("detail", "string", "What went wrong, for people."),
        ("problem", "string", &problem),
        ("request_id", "string", "If a write may have been applied: the `Idempotency-Key` for its retry."),
    ] {
        properties.insert(name.into(), json!({ "type": kind, "description": about }));
    }
    let required = ["title", "status", "detail", "problem", "effect", "retry"];
    json!({ "type": "object", "properties": properties, "required": required })
}

/// The schemas of the messages that have been referred to.
#[derive(Default)]
struct Schemas(Map<String, Value>);

impl Schemas {
    fn reference(&mut self, name: &str) -> Value {
        if !self.0.contains_key(name) {
            // Entered first, in case the message contains itself.
            self.0.insert(name.into(), Value::Null);
            let (message, mut properties) = (json::message(name), Map::new());
            message.fields.iter().for_each(|field| self.add_property(&mut properties, field));
            let is_required = |field: &&Field| {
                field.is_repeated || !(field.is_optional || matches!(field.kind, json::Kind::Bytes))
            };
            let required: Vec<_> =
                message.fields.iter().filter(is_required).map(|field| &field.name).collect();
            let mut schema = described(json!({ "type": "object", "properties": properties }), &message.about);
            if !required.is_empty() {
                schema["required"] = json!(required);
            }
            self.0.insert(name.into(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn add_property(&mut self, properties: &mut Map<String, Value>, field: &Field) {
        let hex = json!({ "type": "string", "pattern": HEX_PATTERN });
        let schema = match &field.kind {
            json::Kind::Bool => json!({ "type": "boolean" }),
            json::Kind::Unsigned(max) => unsigned(*max),
            json::Kind::Signed => json!({ "type": "integer", "format": "int64" }),
            json::Kind::Double => json!({ "type": "number" }),
            json::Kind::Id | json::Kind::Opaque => hex,
            json::Kind::Text => json!({ "type": "string" }),
            json::Kind::Bytes => {
                let about = format!("`{}` in hexadecimal, if it is not text.", field.name);
                properties.insert(format!("{}{HEX_SUFFIX}", field.name), described(hex, &about));
                json!({ "type": "string" })
            }
            json::Kind::Enum(values) => {
                json!({ "type": "string", "enum": values.iter().map(|(_, name)| name).collect::<Vec<_>>() })
            }
            json::Kind::Message(name) => self.reference(name),
        };
        let schema = if field.is_repeated { json!({ "type": "array", "items": schema }) } else { schema };
        properties.insert(field.name.clone(), described(schema, &field.about));
    }
}

fn described(mut schema: Value, about: &str) -> Value {
    // OpenAPI 3.0 allows nothing beside a reference.
    if !about.is_empty() && schema.get("$ref").is_none() {
        schema["description"] = about.into();
    }
    schema
}
