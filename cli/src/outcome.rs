//! `outcome`: finds out whether a write with an uncertain outcome took effect.
//!
//! The write is identified by its key and by the request id or dot from its error. If no replica that
//! responds knows the write, the exit code is again that of an uncertain write.

use crate::{
    args::{Global, Read},
    connect::reader,
    failure::Exit,
    key::KeyArgs,
    output::Output,
};
use anyhow::Result;
use clap::Args;
use merganser_client::{RequestId, WriteEffect, WriteId};
use serde_json::json;

#[derive(Debug, Args)]
pub(crate) struct OutcomeArgs {
    #[command(flatten)]
    at: KeyArgs,
    /// The write's request id (32 hexadecimal digits) or dot (ACTOR:COUNTER), from its error message.
    #[arg(long, value_name = "ID", value_parser = write_id)]
    of: WriteId,
    #[command(flatten)]
    read: Read,
}

fn write_id(text: &str) -> Result<WriteId, &'static str> {
    if let Ok(dot) = crate::args::dot(text) {
        return Ok(WriteId::Dot(dot));
    }
    let id = hex::FromHex::from_hex(text).map(|id| WriteId::Request(RequestId(id)));
    id.map_err(|_| "expected 32 hexadecimal digits, or a dot such as 793fdf5d688bb71e:3")
}

pub(crate) async fn run(args: OutcomeArgs, global: &Global, output: Output) -> Result<Exit> {
    let keys = reader(&global.connect().await?, &args.at.keyspace, &args.read);
    let (effect, dot, text) = match keys.outcome(args.at.key()?, args.of).await? {
        WriteEffect::Live(dot) => ("live", Some(dot), format!("written as {dot}, and still current")),
        WriteEffect::Replaced(dot) => {
            ("replaced", Some(dot), format!("written as {dot}, and replaced since"))
        }
        WriteEffect::Unknown => (
            "unknown",
            None,
            "no replica that responded knows the write; use --read ALL to query all replicas".into(),
        ),
    };
    output.result(|| text, || json!({ "effect": effect, "dot": dot.map(|dot| dot.to_string()) }))?;
    Ok(if dot.is_some() { Exit::Ok } else { Exit::Uncertain })
}
