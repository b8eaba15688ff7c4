//! What adding a member takes: peer addresses, the lines of a declared cluster's configuration, or etcd's manual commands.

use kvorum_admin_api::MemberStatus;

use crate::text::bytes::shell_word;

/// Lists the members' peer addresses.
pub fn peer_addresses(members: &[MemberStatus]) -> String {
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    let addresses = urls.map(|url| {
        url.split_once("://")
            .map_or(url.as_str(), |(_, address)| address)
    });
    addresses.collect::<Vec<_>>().join(", ")
}

/// Returns the lines of `kvorum.toml` that add the entry `host` to a declared cluster. `members` and `arbiters` are the present values
/// of those settings, separated by commas.
pub fn declaration_lines(members: &str, arbiters: &str, host: &str, is_arbiter: bool) -> String {
    let line = |name: &str, present: &str| {
        let entries = present
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty() && *entry != host)
            .chain([host]);
        let quoted: Vec<_> = entries.map(|entry| format!("{entry:?}")).collect();
        format!("{name} = [{}]", quoted.join(", "))
    };

    let members = line("members", members);
    if is_arbiter {
        format!("{members}\n{}", line("arbiters", arbiters))
    } else {
        members
    }
}

/// Returns the command that adds a member, and the one that starts it.
pub fn manual_commands(
    members: &[MemberStatus],
    name: &str,
    url: &str,
    role: &str,
) -> (String, String) {
    let entries = members
        .iter()
        .flat_map(|member| {
            // Members are matched by URL, so any name works for a member that has never started.
            let name = if member.name.is_empty() {
                member.id.to_string()
            } else {
                member.name.clone()
            };
            member
                .peer_urls
                .iter()
                .map(move |url| format!("{name}={url}"))
        })
        .chain([format!("{name}={url}")]);
    let cluster = shell_word(entries.collect::<Vec<_>>().join(",").as_bytes());

    let name = shell_word(name.as_bytes());
    let url = shell_word(url.as_bytes());
    (
        format!("kvorum member add {name} --peer-urls {url} --{role}"),
        format!(
            "kvorum --name {name} --initial-advertise-peer-urls {url} --initial-cluster {cluster} \
             --initial-cluster-state existing"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declaration_lines_keep_the_present_entries() {
        assert_eq!(
            declaration_lines("kv1.site, b=10.0.0.2:7000", "", "kv3.site", false),
            r#"members = ["kv1.site", "b=10.0.0.2:7000", "kv3.site"]"#
        );

        assert_eq!(
            declaration_lines("a,b", "", "c=10.0.0.3", true),
            "members = [\"a\", \"b\", \"c=10.0.0.3\"]\narbiters = [\"c=10.0.0.3\"]"
        );
    }

    #[test]
    fn manual_commands_include_all_members() {
        let member = |id: &str, name: &str| MemberStatus {
            id: id.parse().expect("the ID is hexadecimal"),
            name: name.into(),
            peer_urls: vec![format!("http://10.0.0.{id}:2380")],
            ..MemberStatus::default()
        };
        let members = [member("1", "a"), member("2", "")];
        let (add, start) = manual_commands(&members, "my c", "http://10.0.0.3:2380", "learner");
        assert_eq!(
            add,
            "kvorum member add 'my c' --peer-urls http://10.0.0.3:2380 --learner"
        );

        let cluster = "'a=http://10.0.0.1:2380,2=http://10.0.0.2:2380,my c=http://10.0.0.3:2380'";
        assert!(
            start.contains(&format!("--initial-cluster {cluster} ")),
            "{start}"
        );
        assert_eq!(peer_addresses(&members), "10.0.0.1:2380, 10.0.0.2:2380");
    }
}
