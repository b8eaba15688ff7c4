//! Compares the permission checks of the state machine with a model that computes them in another way.

mod model;
mod pairs;
