//! Format of the access control files: a magic number, rows of the meta table in protobuf, and a CRC-32C of both.

use bytes::Bytes;
use prost::Message;

const MAGIC: &[u8; 8] = b"KVACCES2";

#[derive(Message)]
struct Row {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct Rows {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<Row>,
}

/// Encodes rows of the meta table, each a key and a value.
pub(crate) fn encode_access_rows(rows: Vec<(String, Bytes)>) -> Bytes {
    let rows = rows
        .into_iter()
        .map(|(key, value)| Row { key, value })
        .collect();
    let mut file = MAGIC.to_vec();
    file.extend(Rows { rows }.encode_to_vec());
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    file.into()
}

/// Decodes the rows. Returns `None` if the file is corrupt or has another format.
pub(crate) fn decode_access_rows(file: &[u8]) -> Option<Vec<(String, Bytes)>> {
    let (content, checksum) = file.split_last_chunk()?;
    let body = content.strip_prefix(MAGIC)?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let rows = Rows::decode(body).ok()?.rows;
    Some(rows.into_iter().map(|row| (row.key, row.value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_corruption() {
        let rows = vec![("auth/user/ada".to_owned(), Bytes::from("row"))];
        let file = encode_access_rows(rows.clone());
        assert_eq!(decode_access_rows(&file), Some(rows));

        for position in 0..file.len() {
            let mut flipped = file.to_vec();
            flipped[position] ^= 1;
            assert_eq!(decode_access_rows(&flipped), None);
            assert_eq!(decode_access_rows(&file[..position]), None);
        }
    }
}
