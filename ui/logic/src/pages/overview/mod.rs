//! Overview page: its tiles.

pub mod tiles;
