//! The one reader of the files in which users keep settings and secrets.
//!
//! Editors on Windows start a file with a byte order mark, and PowerShell writes UTF-16. Both give the same result as plain
//! UTF-8. A file that is stored as the value of a key must keep its bytes, so it is not read here.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use encoding_rs::DecoderResult;
use zeroize::Zeroizing;

/// Largest file that is read. Bundles of public root certificates have a few hundred KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Decodes UTF-8, or UTF-16 with a byte order mark. The flag is `true` if invalid bytes were replaced.
#[must_use]
pub fn decode(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    (text, has_errors)
}

/// Like [`decode`], for a file of any size. Invalid bytes become a byte that is invalid in UTF-8.
pub struct Decoder {
    source: BufReader<Box<dyn Read>>,
    /// `None` at the end of the file.
    decoder: Option<encoding_rs::Decoder>,
    decoded: Cursor<Vec<u8>>,
}

impl Decoder {
    const BUFFER_BYTES: usize = 64 << 10;

    #[must_use]
    pub fn new(source: Box<dyn Read>) -> Self {
        Self {
            source: BufReader::with_capacity(Self::BUFFER_BYTES, source),
            decoder: Some(encoding_rs::UTF_8.new_decoder()),
            decoded: Cursor::default(),
        }
    }
}

impl Read for Decoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let input = self.source.fill_buf()?;
            let is_last = input.is_empty();
            let mut output = vec![0; Self::BUFFER_BYTES];
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(input, &mut output, is_last);
            self.source.consume(read);
            output.truncate(written);

            match result {
                DecoderResult::Malformed(..) => output.push(0xff),
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
            self.decoded = Cursor::new(output);
        }
        self.decoded.read(buffer)
    }
}

/// Reads a file in UTF-8. Other data, such as DER or PEM with a comment in Latin-1, is returned unchanged.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_from(File::open(path)?)
}

/// Reads a file that must be text.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    into_string(read(path)?)
}

/// Like [`read`], for an open file or a pipe.
pub fn read_from(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Zeroizing::new(Vec::new());
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(ErrorKind::FileTooLarge.into());
    }

    Ok(match decode(&bytes) {
        // After `cat a.pem b.pem`, the mark of the second file would hide its first certificate.
        (text, false) => text.replace("\n\u{feff}", "\n").into_bytes(),
        (_, true) => bytes.to_vec(),
    })
}

/// Requires that the result of [`read`] or [`read_from`] is text.
pub fn into_string(bytes: Vec<u8>) -> io::Result<String> {
    // UTF-16 without a byte order mark is often valid UTF-8, with a zero after each character.
    let text = String::from_utf8(bytes).ok();
    text.filter(|text| !text.contains('\0')).ok_or_else(|| {
        io::Error::new(
            ErrorKind::InvalidData,
            "unknown text encoding; save the file as UTF-8",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(bytes: &[u8]) -> io::Result<String> {
        read_from(bytes).and_then(into_string)
    }

    #[test]
    fn encodings_give_the_same_text() {
        let units = || "\u{feff}pä\r\n".encode_utf16();
        for bytes in [
            "pä\r\n".into(),
            "\u{feff}pä\r\n".into(),
            Vec::from_iter(units().flat_map(u16::to_le_bytes)),
            Vec::from_iter(units().flat_map(u16::to_be_bytes)),
        ] {
            assert_eq!(text_of(&bytes).expect("it is text"), "pä\r\n");

            let streamed = io::read_to_string(Decoder::new(Box::new(Cursor::new(bytes))));
            assert_eq!(streamed.expect("it is text"), "pä\r\n");
        }

        let joined = text_of("\u{feff}a\n\u{feff}b\n".as_bytes());
        assert_eq!(joined.expect("it is text"), "a\nb\n");
    }

    #[test]
    fn other_encodings_are_kept_but_are_not_text() {
        for bytes in [&b"p\xe4ss"[..], b"p\0a\0", b"\x30\x82\x01\x0a"] {
            assert_eq!(read_from(bytes).expect("it is small"), bytes);
            let error = text_of(bytes).expect_err("it is not text");
            assert!(error.to_string().contains("encoding"), "{error}");
        }
    }

    #[test]
    fn invalid_bytes_stay_invalid_in_a_stream() {
        for bytes in [
            &b"p\xe4ss"[..],
            b"p\xc3",
            b"\xff\xfep\0a",
            b"\xff\xfe\x00\xd8p\0",
        ] {
            io::read_to_string(Decoder::new(Box::new(bytes))).expect_err("it is not text");
        }
    }

    #[test]
    fn rejects_endless_file() {
        let error = read_from(io::repeat(b'a')).expect_err("it has no end");
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }
}
