//! A [`Call`] as a JSON file, which `merganser plugin run --replay` repeats exactly.
//!
//! Bytes are a string if they are plain text, and `{"hex": DIGITS}` otherwise, so that a plugin's author can
//! read and shrink the input in an editor. The field names of [`Call`] are part of the format.

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::call::Call;

#[derive(Serialize, Deserialize)]
enum File<C> {
    #[serde(rename = "merganser-plugin-call-1")]
    First(C),
}

impl Call {
    /// Encodes the call as a file.
    pub fn to_file(&self) -> String {
        serde_json::to_string_pretty(&File::First(self)).expect("a call contains no maps") + "\n"
    }

    /// Decodes what [`Call::to_file`] wrote.
    pub fn from_file(text: &str) -> Result<Call, serde_json::Error> {
        serde_json::from_str(text).map(|File::First(call)| call)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string or {\"hex\": DIGITS}")]
pub(crate) enum Data {
    Text(String),
    Binary { hex: String },
}

/// A field that contains bytes.
pub(crate) trait Field: Sized {
    type Encoded: Serialize + for<'a> Deserialize<'a>;
    fn encode(&self) -> Self::Encoded;
    fn decode(encoded: Self::Encoded) -> Option<Self>;
}

impl Field for Bytes {
    type Encoded = Data;

    fn encode(&self) -> Data {
        match std::str::from_utf8(self) {
            Ok(text) if !text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace()) => {
                Data::Text(text.into())
            }
            _ => Data::Binary { hex: hex::encode(self) },
        }
    }

    fn decode(encoded: Data) -> Option<Bytes> {
        match encoded {
            Data::Text(text) => Some(text.into()),
            Data::Binary { hex } => hex::decode(hex).ok().map(Bytes::from),
        }
    }
}

impl Field for Option<Bytes> {
    type Encoded = Option<Data>;

    fn encode(&self) -> Option<Data> {
        self.as_ref().map(Bytes::encode)
    }

    fn decode(encoded: Option<Data>) -> Option<Self> {
        encoded.map_or(Some(None), |data| Bytes::decode(data).map(Some))
    }
}

impl Field for Vec<Bytes> {
    type Encoded = Vec<Data>;

    fn encode(&self) -> Vec<Data> {
        self.iter().map(Bytes::encode).collect()
    }

    fn decode(encoded: Vec<Data>) -> Option<Self> {
        encoded.into_iter().map(Bytes::decode).collect()
    }
}

pub(crate) fn serialize<S: Serializer>(field: &impl Field, serializer: S) -> Result<S::Ok, S::Error> {
    field.encode().serialize(serializer)
}

pub(crate) fn deserialize<'a, F: Field, D: Deserializer<'a>>(deserializer: D) -> Result<F, D::Error> {
    F::decode(F::Encoded::deserialize(deserializer)?)
        .ok_or_else(|| D::Error::custom("invalid hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn files_of_the_first_format_are_read_and_written_unchanged() {
        let key = json!({ "keyspace": "carts", "key": { "hex": "ff00" }, "config": "zoë\n", "budget": 2 });
        let sibling = |content: Value| json!({ "dots": [[u64::MAX, 1]], "millis": 3, "logical": 4, "content": content, "content_type": "a/b" });
        let (left, right) = (sibling(json!("")), sibling(Value::Null));
        let operation = json!({
            "body": "+1", "dot": [1, 2], "previous": 1, "millis": 3, "logical": 4, "op_id": { "hex": "00" },
            "seen": [{ "actor": 1, "after": 0, "upto": 1 }],
        });
        let base = json!({ "value": { "value": "b", "content_type": null } });
        for call in [
            json!({ "validate": { "key": key, "value": "v" } }),
            json!({ "resolve": { "key": key, "siblings": [left, right] } }),
            json!({ "three-way": { "key": key, "base": base, "left": left, "right": right } }),
            json!({ "three-way": { "key": key, "base": "lost", "left": left, "right": right } }),
            json!({ "merge": { "key": key, "states": ["a", { "hex": "1b" }] } }),
            json!({ "apply": { "key": key, "state": null, "operation": operation } }),
            json!({ "retire": { "key": key, "state": "s", "actors": [1] } }),
            json!({ "query": { "key": key, "state": "s", "path": "" } }),
        ] {
            let file = json!({ "merganser-plugin-call-1": call });
            let call = Call::from_file(&file.to_string()).unwrap();
            assert_eq!(call.key().key, &b"\xff\0"[..]);
            assert_eq!(serde_json::from_str::<Value>(&call.to_file()).unwrap(), file);
            for (from, to) in [("call-1", "call-2"), ("ff00", "ff0")] {
                assert!(Call::from_file(&file.to_string().replace(from, to)).is_err());
            }
        }
    }
}
