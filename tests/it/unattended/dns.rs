//! A name server that responds for only one address family. `packaged` has the same test for musl.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use kvorum_tests::cli::{output, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::skip::{can_unshare_or_skip, is_root_or_skip};

use crate::support::name_server::{NameServer, OtherFamily, SEARCH_DOMAIN};

#[test]
fn members_and_commands_connect_although_aaaa_queries_are_lost() {
    // Only root can bind port 53.
    if !is_root_or_skip() || !can_unshare_or_skip("mount namespaces", "--mount") {
        return;
    }

    let dir = TestDir::new("dns");
    let dns = NameServer::start(OtherFamily::TimesOut);
    dns.set("kv", Ipv4Addr::LOCALHOST.into());
    let by_name = |url: String| url.replace("127.0.0.1", &format!("kv.{SEARCH_DOMAIN}"));

    let resolv_conf = dir.path().join("resolv.conf").display().to_string();
    fs::write(
        &resolv_conf,
        format!("nameserver {}\noptions timeout:30\n", dns.address),
    )
    .expect("writable");
    let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
    let wrapper = ["unshare", "--mount", "sh", "-c", script, &resolv_conf];

    let mut members = Cluster::fixed((0..2).map(|_| Member::plain(&dir).under(wrapper))).members;
    let initial = by_name(format!(
        "m0={},m1={}",
        members[0].peer_url(),
        members[1].peer_url()
    ));
    for member in &mut members {
        let own = by_name(member.peer_url());
        member.set_flags([
            "--initial-cluster",
            &initial,
            "--initial-advertise-peer-urls",
            &own,
        ]);
        member.spawn();
    }
    members[0].wait_ready();

    let mut put = Command::new(wrapper[0]);
    put.args(&wrapper[1..]).arg(kvorum_bin());
    put.args([
        "put",
        "k",
        "v",
        "--dial-timeout=20s",
        "--endpoints",
        &by_name(members[0].url()),
    ]);
    assert_eq!(text(&output(&mut put)), "OK\n");
}
