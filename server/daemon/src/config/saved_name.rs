//! Default member name: the previously used name, or else the host name.

use std::path::Path;

use kvorum_settings::{self as catalog, DATA_DIR_DEFAULT};
use kvorum_storage::data_dir::IDENTITY;

use super::parser::split;
use super::sources::{ConfigSource, MergedConfig, RawValue};

/// etcd's default member name (`embed.DefaultName`).
const ETCD_DEFAULT: &str = "default";

/// Adds the name if it is unset.
pub(super) fn add(merged: &mut MergedConfig, is_etcd: bool) {
    if merged.contains_key(catalog::NAME) {
        return;
    }

    let data_dir = merged
        .get(catalog::DATA_DIR)
        .map_or(DATA_DIR_DEFAULT, |given| given.value.as_str());
    let file = Path::new(data_dir).join(IDENTITY);
    let (value, source) = match saved(&file) {
        Some(name) => (name, ConfigSource::Saved(file)),
        None if is_etcd && merged.contains_key(catalog::INITIAL_CLUSTER) => {
            (ETCD_DEFAULT.to_owned(), ConfigSource::Default)
        }
        None => {
            let initial_cluster = merged
                .get(catalog::INITIAL_CLUSTER)
                .map(|given| given.value.as_str());
            (default_name(initial_cluster), ConfigSource::Default)
        }
    };
    merged.insert(catalog::NAME, RawValue { value, source });
}

/// Returns the default name of a new member: the host name, unless `initial_cluster` lists etcd's default in its place.
fn default_name(initial_cluster: Option<&str>) -> String {
    let is_listed = |name: &str| {
        let mut entries = split(initial_cluster.unwrap_or_default());
        entries.any(|entry| {
            entry
                .split_once('=')
                .is_some_and(|(listed, _)| listed.trim() == name)
        })
    };
    let host_name = host_name().filter(|name| is_listed(name) || !is_listed(ETCD_DEFAULT));
    host_name.unwrap_or_else(|| ETCD_DEFAULT.to_owned())
}

/// Reads the name from a member's identity file. Errors are reported later, when the data directory is opened.
fn saved(file: &Path) -> Option<String> {
    let identity: serde_json::Value =
        serde_json::from_slice(&kvorum_pki::safe_path::read(file).ok()?).ok()?;
    let name = identity.get("name")?.as_str()?;
    (!name.is_empty()).then(|| name.to_owned())
}

pub(super) fn host_name() -> Option<String> {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    (!name.is_empty() && name != "(none)").then_some(name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_test_support::TempDir;

    use super::*;
    use crate::config;

    #[test]
    fn name_defaults_to_saved_then_host_name() {
        let temp = TempDir::new();
        let dir = temp.join("saved-name");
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

        let own = read(&[]);
        let first = (
            catalog::INITIAL_CLUSTER,
            &*format!("{own}=https://127.0.0.1:2380"),
        );
        assert_eq!(read(&[first, listen]), own);

        fs::write(dir.join(IDENTITY), r#"{"name":"edge-7"}"#).expect("write");
        assert_eq!(read(&[]), "edge-7");
        assert_eq!(read(&[(catalog::NAME, "b")]), "b");
    }
}
