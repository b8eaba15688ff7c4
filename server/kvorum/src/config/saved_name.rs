//! Name of a member that is started without one: the name it had before, or the machine's.

use std::fs;
use std::path::Path;

use super::options::{self, DATA_DIR_DEFAULT};
use super::sources::{ConfigSource, MergedConfig, RawValue};
use crate::data_dir::files::MEMBER;

/// Name of a member whose `--initial-cluster` names nobody else. (etcd: embed.DefaultName)
const ETCD_DEFAULT: &str = "default";

/// Adds the name where no source sets it. A member of an `--initial-cluster` is found in that list by its name, which is
/// etcd's default then.
pub(super) fn add(merged: &mut MergedConfig) {
    if merged.contains_key(options::NAME) {
        return;
    }

    let data_dir = merged.get(options::DATA_DIR);
    let data_dir = data_dir.map_or(DATA_DIR_DEFAULT, |given| given.value.as_str());
    let file = Path::new(data_dir).join(MEMBER);
    let (value, source) = match saved(&file) {
        Some(name) => (name, ConfigSource::Saved(file)),
        None => {
            let is_listed = merged.contains_key(options::INITIAL_CLUSTER);
            (first_name(is_listed), ConfigSource::Default)
        }
    };
    merged.insert(options::NAME, RawValue { value, source });
}

/// Returns the name of a member that never had one: the machine's, or etcd's default if an `--initial-cluster` lists it.
pub(crate) fn first_name(is_listed: bool) -> String {
    let machine = machine().filter(|_| !is_listed);
    machine.unwrap_or_else(|| ETCD_DEFAULT.to_owned())
}

/// Returns the name in a member's identity file. Whatever is wrong with the file is reported when the directory is opened.
fn saved(file: &Path) -> Option<String> {
    let identity: serde_json::Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    let name = identity.get("name")?.as_str()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// Returns the name of this machine, if it has one.
fn machine() -> Option<String> {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    (!name.is_empty() && name != "(none)").then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    #[test]
    fn a_member_keeps_its_name_and_a_new_one_takes_the_machines() {
        let dir = std::env::temp_dir().join(format!("kvorum-saved-name-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("writes");
        let read = |more: &[(&'static str, &str)]| {
            let data_dir = (options::DATA_DIR, dir.display().to_string());
            let more = more.iter().map(|(key, value)| (*key, (*value).to_owned()));
            let flags = [data_dir].into_iter().chain(more).collect();
            config::read(flags, std::iter::empty())
                .expect("is good")
                .name
        };
        assert_eq!(
            Some(read(&[])),
            machine().or_else(|| Some(ETCD_DEFAULT.into()))
        );

        let first = (options::INITIAL_CLUSTER, "default=https://127.0.0.1:2380");
        let listen = (options::LISTEN_PEER_URLS, "https://127.0.0.1:2380");
        assert_eq!(read(&[first, listen]), ETCD_DEFAULT);

        fs::write(dir.join(MEMBER), r#"{"name":"edge-7"}"#).expect("writes");
        assert_eq!(read(&[]), "edge-7");
        assert_eq!(read(&[(options::NAME, "b")]), "b");
        let _ = fs::remove_dir_all(&dir);
    }
}
