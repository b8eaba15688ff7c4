//! The tools that work on keys on behalf of a user. Nothing here knows HTTP, and nothing is stored.
//!
//! | Module | Content |
//! |---|---|
//! | [`plan`] | rollback, import, copy and rename: compare with a source, preview, write |
//! | [`bulk`] | operations of many transactions, one per user at a time |
//! | [`views`] | the responses that have values |
//! | [`values`] | how values are shown: masking, differences, JSON and Kubernetes objects |
//! | [`store`] | reads and conditional writes with a user's permissions; start here |
//! | [`inspect`] | reports on the store and its history, such as the list of changes |
//!
//! The tools keep four invariants:
//!
//! 1. Success means that the keys are as requested, except leased ones. Nothing outside the request is touched.
//! 2. Doubt is an error before the first write, which says what to do instead.
//! 3. Different bytes never look equal. Masked values stay masked, and confirm no guess without an audit event.
//! 4. Every change in the history can be found from the list of changes.

pub mod bulk;
pub mod inspect;
pub mod plan;
pub mod store;
pub mod text;
pub mod values;
pub mod views;
