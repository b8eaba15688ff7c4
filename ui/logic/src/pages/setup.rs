//! Parses the one-time link that opens the Setup page.

use kvorum_settings::{CLUSTER_NAME, cluster_setting};

/// Extracts the code from a link's fragment. Also accepts a bare code.
pub fn parse_code(link: &str) -> String {
    let link = link.trim();
    link.rsplit_once('#')
        .map_or(link, |(_, code)| code)
        .to_owned()
}

/// Returns why the cluster would reject a name. The form checks that first, because the link works only once.
pub fn cluster_name_error(name: &str) -> Option<String> {
    let validate = cluster_setting(CLUSTER_NAME)?.validator?;
    let reason = validate(name).err()?;
    Some(format!("The cluster name {reason}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_cluster_name_is_rejected() {
        assert_eq!(cluster_name_error(&"ä".repeat(64)), None);
        assert_eq!(
            cluster_name_error(&"a".repeat(65)).as_deref(),
            Some("The cluster name must be at most 64 characters long.")
        );
    }

    #[test]
    fn parses_code_from_link_or_bare_code() {
        let code = "00ff";
        for link in ["https://a.example:2382/setup#00ff", "#00ff", " 00ff\n"] {
            assert_eq!(parse_code(link), code);
        }
    }
}
