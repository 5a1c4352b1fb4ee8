//! Finds a path in a request without decoding it.

use crate::OpCode;

/// Size of the header that precedes each operation of a multi.
const MULTI_HEADER_BYTES: usize = 9;

/// Returns the first path in a request's body, or as much of it as `body` contains. Empty if the operation has none.
#[inline]
pub fn first_path(op: i32, body: &[u8]) -> &[u8] {
    let skipped = match OpCode::from_code(op) {
        Some(OpCode::Multi | OpCode::MultiRead) => MULTI_HEADER_BYTES,
        // These start with credentials.
        Some(OpCode::Auth | OpCode::Sasl) => return &[],
        _ => 0,
    };
    let Some((length, rest)) = body.get(skipped..).and_then(<[u8]>::split_first_chunk) else { return &[] };
    let path = &rest[..rest.len().min(u32::from_be_bytes(*length) as usize)];
    if path.starts_with(b"/") { path } else { &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_path_is_found_in_the_start_of_a_request() {
        let path = |op: OpCode, body: &[u8]| first_path(op.code(), body).to_vec();
        let body = b"\0\0\0\x04/abc\0\0\0\x09data";
        assert_eq!(path(OpCode::SetData, body), b"/abc");
        assert_eq!(path(OpCode::Multi, &[&[0; 9][..], body].concat()), b"/abc");
        assert_eq!(path(OpCode::SetData, &body[..6]), b"/a");
        for (op, body) in
            [(OpCode::Sasl, &body[..]), (OpCode::Multi, &body[..8]), (OpCode::Create, b"\xff\xff\xff\xffabc")]
        {
            assert_eq!(path(op, body), b"");
        }
    }
}
