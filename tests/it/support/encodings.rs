//! Text files as other systems save them.

/// Returns a text as Notepad and as PowerShell's `>` save it: with CRLF and a byte order mark, in UTF-8 and in UTF-16.
pub(crate) fn as_saved_on_windows(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [text.into_bytes(), utf16]
}
