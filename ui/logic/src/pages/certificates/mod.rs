//! Certificates page: issued certificates and the root CA.

pub mod issued;
pub mod root_ca;
