//! Access tokens, with which a client authenticates.
//!
//! A token is read from a string, a file or the environment, and is sent as a header of each request. It
//! never appears in logs. The client checks only its format; the nodes verify it.

use crate::{error::Error, grpc_only::GrpcOnly};
use merganser_proto::metadata;
use std::{fmt, path::Path};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
};

/// The environment variable that holds the access token.
const VARIABLE: &str = "MERGANSER_TOKEN";
/// The maximum length of an access token.
const TOKEN_BYTES_MAX: usize = 256;

/// An access token, as printed by `merganser user add`. Anyone who has it has its user's rights, and without
/// TLS anyone on the network can read it.
#[derive(Clone)]
pub struct Token(MetadataValue<Ascii>);

impl Token {
    /// Parses an access token, ignoring surrounding whitespace.
    pub fn new(text: &str) -> Result<Token, Error> {
        let text = text.trim_start_matches(crate::text::MARK).trim();
        let is_valid =
            !text.is_empty() && text.len() <= TOKEN_BYTES_MAX && text.chars().all(|c| c.is_ascii_graphic());
        let value = is_valid.then(|| MetadataValue::try_from(format!("Bearer {text}")).ok()).flatten();
        let mut value =
            value.ok_or_else(|| invalid("not a valid access token; `merganser user add` prints one"))?;
        value.set_sensitive(true);
        Ok(Token(value))
    }

    /// Reads an access token from a file that contains nothing else.
    pub fn read(file: impl AsRef<Path>) -> Result<Token, Error> {
        let file = file.as_ref();
        let in_file = |problem: &dyn fmt::Display| invalid(&format!("{}: {problem}", file.display()));
        let text = crate::text::read(file);
        Token::new(&text.map_err(|error| in_file(&error))?)
            .map_err(|_| in_file(&"the file must hold one token, as `merganser user add` prints it"))
    }

    /// Reads an access token from `MERGANSER_TOKEN`. Returns `None` if the variable is unset or empty.
    pub fn from_env() -> Result<Option<Token>, Error> {
        match std::env::var(VARIABLE) {
            Ok(text) if !text.is_empty() => Token::new(&text).map(Some),
            Err(std::env::VarError::NotUnicode(_)) => {
                Err(invalid("the value of MERGANSER_TOKEN is not UTF-8"))
            }
            _ => Ok(None),
        }
    }
}

fn invalid(reason: &str) -> Error {
    Error::InvalidArgument { field: "token".into(), reason: reason.into() }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// A channel that adds the client's headers to each request.
pub(crate) type Channel = InterceptedService<GrpcOnly, ClientHeaders>;

/// Adds the access token, if any, and the failover header to each request.
#[derive(Clone, Debug)]
pub(crate) struct ClientHeaders(pub(crate) Option<Token>);

impl Interceptor for ClientHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(Token(value)) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        // Makes a drained node reject requests instead of forwarding them, since this client can fail over.
        request.metadata_mut().insert(metadata::FAILOVER, tonic::metadata::MetadataValue::from_static("1"));
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_shown_to_nodes_and_to_nobody_else() {
        let token = Token::new(" merganser_00ff\n").unwrap();
        let shown = ClientHeaders(Some(token.clone())).call(Request::new(())).unwrap();
        assert_eq!(shown.metadata().get("authorization").unwrap(), "Bearer merganser_00ff");
        for text in [format!("{token:?}"), format!("{shown:?}")] {
            assert!(!text.contains("00ff"), "{text}");
        }
    }

    #[test]
    fn a_token_file_may_be_saved_by_powershell_or_notepad() {
        let file = std::env::temp_dir().join(format!("merganser-token-{}", std::process::id()));
        let text = "\u{feff}\r\nmerganser_00ff\r\n";
        for bytes in [text.into(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(Token::read(&file).unwrap().0, "Bearer merganser_00ff");
        }
        std::fs::remove_file(file).unwrap();
    }

    #[test]
    fn what_cannot_be_a_token_is_refused_and_not_repeated() {
        for text in ["", " \n", "two words", "é", &"x".repeat(257)] {
            let error = Token::new(text).unwrap_err().to_string();
            assert!(error.starts_with("`token`: not a valid access token"), "{error}");
        }
        assert!(Token::read("/nowhere/token").unwrap_err().to_string().contains("/nowhere/token"));
    }
}
