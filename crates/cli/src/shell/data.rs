//! JSON encoding of znode data: a string if it is valid UTF-8, otherwise base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

/// Exactly one of the two fields is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct JsonData {
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
}

impl From<&[u8]> for JsonData {
    fn from(bytes: &[u8]) -> JsonData {
        match std::str::from_utf8(bytes) {
            Ok(text) => JsonData { data: Some(text.to_owned()), data_base64: None },
            Err(_) => JsonData { data: None, data_base64: Some(STANDARD.encode(bytes)) },
        }
    }
}

/// Decodes the data from whichever field is set.
pub(super) fn bytes(data: Option<String>, data_base64: Option<String>) -> Result<Vec<u8>, String> {
    match (data, data_base64) {
        (Some(_), Some(_)) => Err("either data or data_base64, not both".to_owned()),
        (None, None) => {
            Err("neither data nor data_base64; a znode without data has \"data\":\"\"".to_owned())
        }
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(text)) => decode_base64(&text),
    }
}

pub(super) fn encode_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(super) fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|error| format!("invalid base64: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive() {
        for data in [&b""[..], b"text \"\n", b"\xff\x00", "grün".as_bytes()] {
            let json = JsonData::from(data);
            assert_eq!(bytes(json.data.clone(), json.data_base64.clone()).unwrap(), data, "{json:?}");
        }
        assert_eq!(
            serde_json::to_string(&JsonData::from(&b"\xff"[..])).unwrap(),
            r#"{"data_base64":"/w=="}"#
        );
        let text = |text: &str| Some(text.to_owned());
        for (data, data_base64) in [(text("a"), text("YQ==")), (None, text("?")), (None, None)] {
            assert!(bytes(data, data_base64).is_err());
        }
    }
}
