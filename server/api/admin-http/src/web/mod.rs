//! Extractors and responses that the handlers share.

pub(crate) mod charged_body;
pub(crate) mod compression;
pub(crate) mod json_body;
pub(crate) mod query;
