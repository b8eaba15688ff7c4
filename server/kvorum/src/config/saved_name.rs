//! Default member name: the previously used name, or else the host name.

use std::path::Path;

use kvorum_settings::{self as catalog, DATA_DIR_DEFAULT};

use super::sources::{ConfigSource, MergedConfig, RawValue};
use crate::data_dir::files::MEMBER;

/// etcd's default member name (`embed.DefaultName`).
const ETCD_DEFAULT: &str = "default";

/// Adds the name if it is unset.
pub(super) fn add(merged: &mut MergedConfig) {
    if merged.contains_key(catalog::NAME) {
        return;
    }

    let data_dir = merged.get(catalog::DATA_DIR);
    let data_dir = data_dir.map_or(DATA_DIR_DEFAULT, |given| given.value.as_str());
    let file = Path::new(data_dir).join(MEMBER);
    let (value, source) = match saved(&file) {
        Some(name) => (name, ConfigSource::Saved(file)),
        None => {
            let has_initial_cluster = merged.contains_key(catalog::INITIAL_CLUSTER);
            (default_name(has_initial_cluster), ConfigSource::Default)
        }
    };
    merged.insert(catalog::NAME, RawValue { value, source });
}

/// Returns the default name of a new member. With `--initial-cluster`, the name must match an entry in that list, so
/// etcd's default applies instead of the host name.
pub(crate) fn default_name(has_initial_cluster: bool) -> String {
    let host_name = host_name().filter(|_| !has_initial_cluster);
    host_name.unwrap_or_else(|| ETCD_DEFAULT.to_owned())
}

/// Reads the name from a member's identity file. Errors are reported later, when the data directory is opened.
fn saved(file: &Path) -> Option<String> {
    let identity: serde_json::Value =
        serde_json::from_slice(&kvorum_pki::safe_path::read(file).ok()?).ok()?;
    let name = identity.get("name")?.as_str()?;
    (!name.is_empty()).then(|| name.to_owned())
}

fn host_name() -> Option<String> {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    (!name.is_empty() && name != "(none)").then_some(name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::config;

    #[test]
    fn name_defaults_to_saved_then_host_name() {
        let dir = std::env::temp_dir().join(format!("kvorum-saved-name-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("write");
        let read = |more: &[(&'static str, &str)]| {
            let data_dir = (catalog::DATA_DIR, dir.display().to_string());
            let more = more.iter().map(|(key, value)| (*key, (*value).to_owned()));
            let flags = [data_dir].into_iter().chain(more).collect();
            config::read(flags, std::iter::empty())
                .expect("valid settings")
                .name
        };
        assert_eq!(
            Some(read(&[])),
            host_name().or_else(|| Some(ETCD_DEFAULT.into()))
        );

        let first = (catalog::INITIAL_CLUSTER, "default=https://127.0.0.1:2380");
        let listen = (catalog::LISTEN_PEER_URLS, "https://127.0.0.1:2380");
        assert_eq!(read(&[first, listen]), ETCD_DEFAULT);

        fs::write(dir.join(MEMBER), r#"{"name":"edge-7"}"#).expect("write");
        assert_eq!(read(&[]), "edge-7");
        assert_eq!(read(&[(catalog::NAME, "b")]), "b");
        let _ = fs::remove_dir_all(&dir);
    }
}
