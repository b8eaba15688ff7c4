//! Passes a text to the YAML parser, and limits what that holds.
//!
//! The parser keeps all that it has read since its last event: a scalar as it is, but a collection in brackets or braces as
//! tokens of a hundred times its size.

use std::cell::Cell;

use super::text::{ENTRY_BYTES_MAX, Text};
use crate::FileError;

/// Number of bytes without an event after which a text is known not to be an entry, unless it is a scalar in the map.
const UNPARSED_BYTES_MAX: usize = 256 << 10;

/// The parser's latest event.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Number of characters up to its end.
    pub(super) chars: usize,
    pub(super) is_in_map: bool,
}

/// Why a feed has ended before its text.
pub(super) enum Stop {
    Failed(FileError),
    TooLarge,
    NotFlat,
}

/// What the text after an event starts with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Node {
    Unknown,
    Comment,
    /// An anchor or a tag.
    Property,
    Collection,
    Scalar,
}

impl Node {
    fn continued(self, next: char) -> Self {
        match (self, next) {
            (Self::Comment, '\n') | (Self::Property, ' ' | '\t' | '\n') => Self::Unknown,
            (Self::Unknown, ' ' | '\t' | '\r' | '\n' | '-' | '?' | ':' | ',') => Self::Unknown,
            (Self::Unknown, '#') => Self::Comment,
            (Self::Unknown, '&' | '!') => Self::Property,
            (Self::Unknown, '[' | '{') => Self::Collection,
            (Self::Unknown, _) => Self::Scalar,
            _ => self,
        }
    }
}

pub(super) struct Feed<'a, 't> {
    text: &'a mut Text<'t>,
    progress: &'a Cell<Progress>,
    stop: &'a Cell<Option<Stop>>,
    piece: String,
    /// Position of the next character in the piece.
    position: usize,
    /// Number of characters before the piece.
    earlier_chars: usize,
    /// The event before `node`.
    event: Progress,
    node: Node,
    unparsed_bytes: usize,
    has_ended: bool,
}

impl<'a, 't> Feed<'a, 't> {
    /// Creates a feed of `start`, and then of the rest of `text`. The caller updates `progress`, and watches `stop`.
    pub(super) fn new(
        start: String,
        text: &'a mut Text<'t>,
        progress: &'a Cell<Progress>,
        stop: &'a Cell<Option<Stop>>,
    ) -> Self {
        Self {
            text,
            progress,
            stop,
            piece: start,
            position: 0,
            earlier_chars: 0,
            event: progress.get(),
            node: Node::Unknown,
            unparsed_bytes: 0,
            has_ended: false,
        }
    }

    /// Checks what the parser holds after reading the whole piece.
    fn check_piece(&mut self) -> Result<(), Stop> {
        let mut unparsed = self.piece.chars();
        let event = self.progress.get();
        if event != self.event {
            self.event = event;
            self.unparsed_bytes = 0;
            // An event can be late, because the parser looks ahead. What follows it is then gone, and gets the higher limit.
            self.node = match event.chars.checked_sub(self.earlier_chars) {
                Some(parsed) => {
                    unparsed.by_ref().take(parsed).for_each(drop);
                    Node::Unknown
                }
                None => Node::Scalar,
            };
        }

        self.unparsed_bytes += unparsed.as_str().len();
        self.node = unparsed.fold(self.node, Node::continued);
        self.earlier_chars += self.piece.chars().count();

        let is_flat = event.is_in_map && self.node != Node::Collection;
        let has_begun = matches!(self.node, Node::Collection | Node::Scalar);
        match self.unparsed_bytes {
            bytes if bytes > UNPARSED_BYTES_MAX && has_begun && !is_flat => Err(Stop::NotFlat),
            bytes if bytes > ENTRY_BYTES_MAX => Err(Stop::TooLarge),
            _ => Ok(()),
        }
    }

    /// Replaces the piece. It is empty at the end of the text.
    fn read_piece(&mut self) -> Result<(), Stop> {
        self.check_piece()?;

        let leased = self.text.leased.count;
        if self.text.rest().is_empty() {
            self.text.read_more().map_err(Stop::Failed)?;
        }
        // An export can have any number of these comments in a row.
        if self.text.leased.count > leased && self.node != Node::Collection {
            self.unparsed_bytes = 0;
        }

        let rest = self.text.rest();
        let piece = &rest[..rest.floor_char_boundary(UNPARSED_BYTES_MAX / 2)];
        piece.clone_into(&mut self.piece);
        self.text.consume(self.piece.len());
        self.position = 0;
        Ok(())
    }
}

impl Iterator for Feed<'_, '_> {
    type Item = char;

    fn next(&mut self) -> Option<char> {
        if self.position == self.piece.len() && !self.has_ended {
            let result = self.read_piece();
            self.has_ended = result.is_err() || self.piece.is_empty();
            self.stop.set(result.err());
        }

        let next = self.piece[self.position..].chars().next()?;
        self.position += next.len_utf8();
        Some(next)
    }
}
