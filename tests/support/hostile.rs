//! Names and values that file formats get wrong.

use crate::Rng;

#[rustfmt::skip]
const PIECES: &[&str] = &[
    "\n", "\n", "\n", "\n", " ", " ", "  ", "\t", "\r\n", "\r", "a", "b: c", "- ", "? ", "#", " #", "'", "\"", "\\", "|", ">", "{", "[", "&a",
    "*a", "!", "%", "---", "...", "~", "no", "0755", "1.10", "<<", "é", "😀", "\u{a0}", "\u{85}", "\u{2028}", "\u{feff}", "\u{ffff}", "\0",
    "# end of the export",
];

/// Returns up to eight pieces of YAML syntax, white space and unusual characters. It is rarely long, or not UTF-8.
pub fn hostile_text(random: &mut Rng) -> Vec<u8> {
    let pieces = (0..random.usize(..=8)).map(|_| PIECES[random.usize(..PIECES.len())]);
    let mut text = String::from_iter(pieces).into_bytes();
    match random.u8(..30) {
        0 => text.push(0xff),
        1 => text.extend([b'x'; 1100]),
        _ => {}
    }
    text
}
