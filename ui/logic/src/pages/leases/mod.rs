//! Leases page: its URLs, its tables and the command that grants a lease.

pub mod lease_table;
pub mod lock_tables;

use crate::components::dialogs::confirm::form::FormValues;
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

/// Returns the equivalent etcdctl command. There is none for a custom ID, which etcdctl does not support.
pub fn grant_command(values: &FormValues) -> String {
    match (
        values.get("ttl").trim().parse::<u32>(),
        values.get("id").trim(),
    ) {
        (Ok(ttl_s), "") => format!("etcdctl lease grant {ttl_s}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_command_only_when_equivalent() {
        let command =
            |ttl: &str, id: &str| grant_command(&FormValues::of(&[("ttl", ttl), ("id", id)]));
        assert_eq!(command(" 60 ", ""), "etcdctl lease grant 60");
        assert_eq!(command("60", "7a1b"), "");
        assert_eq!(command("60; reboot", ""), "");
        assert_eq!(lease_href(" 7a "), "/leases?id=7a");
        assert_eq!(lease_href(" "), "/leases");
    }
}
