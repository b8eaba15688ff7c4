//! Leases page: its URLs and its tables.

pub mod lease_table;
pub mod lock_tables;

use crate::keys_url::escape;

/// URL of the Leases page.
pub const HREF: &str = "/leases";

/// Returns the page URL for a single lease, or for all leases if `id` is empty.
pub fn lease_href(id: &str) -> String {
    match id.trim() {
        "" => HREF.to_owned(),
        id => format!("{HREF}?id={}", escape(id)),
    }
}
