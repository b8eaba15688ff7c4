//! Members whose IP addresses change.

use std::fs;

use kvorum_tests::cli::{Host, output, succeeded, text, token_of};
use kvorum_tests::network::address;
use kvorum_tests::process::kvorum_bin;
use kvorum_tests::skip::{can_unshare_or_skip, program_or_skip};
use kvorum_tests::until::until;

use super::site::{APP, CLIENT, MEMBERS, NetworkedCluster};

/// Waits until member list, certificates and `pki/endpoints` of all members have these addresses.
#[track_caller]
fn wait_settled(site: &NetworkedCluster, addresses: [&str; 3]) {
    for (host, address) in MEMBERS.into_iter().zip(addresses) {
        until(|| site.put(APP, address));
        let row = format!("m{host} started https://{address}:2380 https://{address}:2379 ");
        site.wait_output(1, &["member", "list"], |list| {
            crate::support::single_spaced(list).contains(&row)
        });
        for other in MEMBERS {
            until(|| {
                let endpoints =
                    fs::read_to_string(site.member(other).data_dir.join("pki/endpoints"))
                        .expect("exists");
                endpoints
                    .contains(&format!("//{address}:"))
                    .then_some(())
                    .ok_or(endpoints)
            });
        }
    }
}

fn move_all(site: &NetworkedCluster) -> [String; 3] {
    site.network.set_address(CLIENT, "10.88.0.4");
    MEMBERS.map(|host| {
        site.network.set_address(host, &format!("10.88.0.{host}"));
        format!("10.88.0.{host}")
    })
}

#[test]
#[ignore = "slow tier: long"]
fn member_follows_address_change() {
    let Some(mut site) = NetworkedCluster::new("new-address") else {
        return;
    };

    // Host 2 chooses its address, and host 3 is given one.
    site.create_cluster(3, |host| (host != 2).then(|| address(host)));

    // Without host 1, the quorum needs the member that has moved.
    site.power_off(&[1, 3]);
    site.network.set_address(3, "10.77.0.13");
    site.start(&[3]);
    until(|| site.put(APP, "10.77.0.13"));
    site.start(&[1]);
    wait_settled(&site, ["10.77.0.1", "10.77.0.2", "10.77.0.13"]);

    site.network.set_address(2, "10.77.0.22");
    site.network.set_address(3, "10.77.0.23");
    wait_settled(&site, ["10.77.0.1", "10.77.0.22", "10.77.0.23"]);
}

/// The member's public address is on none of its interfaces, as behind 1:1 NAT.
#[test]
fn member_keeps_address_that_no_interface_has() {
    const PUBLIC: &str = "10.77.0.52";

    let Some(mut site) = NetworkedCluster::new("nat") else {
        return;
    };
    site.network
        .configure(2, &format!("route add local {PUBLIC} dev lo"));
    site.network.configure(2, "route add default via 10.77.0.1");
    site.create_cluster(2, |host| Some([&address(1), PUBLIC][host - 1].to_owned()));

    site.power_off(&[2]);
    site.start(&[2]);

    // A real NAT would deliver the connection to the private address.
    until(|| {
        let mut put = site.put_command(APP, PUBLIC);
        succeeded(
            &put.args(["--connect-to", "::10.77.0.2:"])
                .output()
                .expect("starts"),
        )
    });
    let members = site.eventually(2, &["member", "list"]);
    assert!(!members.contains("10.77.0.2:"), "{members}");
}

#[test]
fn imported_member_remembers_its_address() {
    let Some(mut site) = NetworkedCluster::with_members("imported", 1) else {
        return;
    };
    let snapshot = site.path("snapshot.db").display().to_string();
    site.eventually(1, &["snapshot", "save", &snapshot]);

    site.member(2)
        .run_ok(&["migrate", "import", &snapshot, "--advertise", &address(2)]);
    site.start(&[2]);

    let line = site.eventually(2, &["token", "create"]);
    site.member(3)
        .run_ok(&["join", token_of(&line), "--name=m3"]);

    let restored = site.member(CLIENT);
    restored.run_ok(&[
        "restore",
        "--from",
        &snapshot,
        "--advertise",
        &address(CLIENT),
    ]);
    let saved = std::fs::read_to_string(restored.pki("advertise")).expect("is saved");
    assert_eq!(saved.trim(), address(CLIENT));
}

#[test]
#[ignore = "slow tier"]
fn members_swap_addresses() {
    let Some(mut site) = NetworkedCluster::with_members("swap", 3) else {
        return;
    };

    site.power_off(&MEMBERS);
    for host in MEMBERS {
        site.network.set_address(host, &address(host % 3 + 1));
    }

    site.start(&MEMBERS);

    wait_settled(&site, ["10.77.0.2", "10.77.0.3", "10.77.0.1"]);
}

#[test]
#[ignore = "slow tier"]
fn unmoved_member_reconnects_moved_peers() {
    let Some(mut site) = NetworkedCluster::with_members("two-move", 3) else {
        return;
    };

    for (hosts, addresses) in [
        ([1, 2], ["10.77.0.21", "10.77.0.22", "10.77.0.3"]),
        ([1, 2], ["10.77.0.22", "10.77.0.21", "10.77.0.3"]),
        ([2, 3], ["10.77.0.22", "10.77.0.32", "10.77.0.33"]),
    ] {
        site.power_off(&hosts);
        for host in hosts {
            site.network.set_address(host, addresses[host - 1]);
        }
        site.start(&hosts);
        wait_settled(&site, addresses);
    }
}

#[test]
#[ignore = "slow tier"]
fn relocate_recovers_cluster_in_new_subnet() {
    let Some(mut site) = NetworkedCluster::with_members("subnet", 3) else {
        return;
    };

    site.power_off(&MEMBERS);
    let [first, second, third] = move_all(&site);
    site.start(&MEMBERS);
    site.wait_output(2, &["status"], |status| status.starts_with("No quorum"));

    let relocate = |m3: &str| {
        succeeded(&site.member(2).run_cli(&[
            "member",
            "relocate",
            &format!("m1={first}"),
            &format!("m3={m3}"),
        ]))
    };
    let error = relocate("10.88.0.99").expect_err("the address is wrong");
    assert!(error.contains("failed to reach member m3"), "{error}");

    relocate(&third).expect("succeeds");

    wait_settled(&site, [&first, &second, &third]);
}

#[test]
#[ignore = "slow tier"]
fn dns_names_follow_address_change() {
    let Some(mut site) = NetworkedCluster::new("names") else {
        return;
    };
    site.set_names(&MEMBERS.map(address));
    site.create_cluster(3, |host| Some(format!("m{host}")));

    site.set_names(&move_all(&site));

    wait_settled(&site, ["m1", "m2", "m3"]);
}

#[test]
fn members_serve_ipv4_and_ipv6() {
    let Some(mut site) = NetworkedCluster::new("dual-stack") else {
        return;
    };

    for host in [1, 2, CLIENT] {
        site.network
            .configure(host, &format!("addr add fd77::{host}/64 dev eth0 nodad"));
    }

    site.create_cluster(2, |host| {
        Some(["auto", "10.77.0.2,fd77::2"][host - 1].to_owned())
    });

    until(|| site.put(APP, "10.77.0.2"));
    until(|| site.put(APP, "[fd77::2]"));
    let mut over_ipv6 = site.put_command(APP, "10.77.0.1");
    let put = over_ipv6
        .args(["--connect-to", "::[fd77::1]:"])
        .output()
        .expect("starts");
    assert!(put.status.success(), "{}", text(&put));
}

#[test]
#[ignore = "slow tier: long"]
fn members_restart_while_their_names_do_not_resolve() {
    let Some(mut site) = NetworkedCluster::new("no-names") else {
        return;
    };
    site.set_names(&MEMBERS.map(address));
    site.create_cluster(2, |host| Some(format!("m{host}")));
    for host in [1, 2] {
        until(|| fs::metadata(site.member(host).data_dir.join("peer-addresses")));
    }

    site.power_off(&[1, 2]);
    site.set_names(&[]);
    site.start(&[1]);
    let wait_status = |site: &NetworkedCluster, is_reported| {
        until(|| {
            let status = text(&site.member(1).run_cli(&["status"]));
            (status.contains("failed to resolve m2") == is_reported)
                .then_some(())
                .ok_or(status)
        });
    };
    wait_status(&site, true);

    // The certificates have only the names, so the client needs its own mapping to the addresses.
    site.start(&[2]);
    for host in [1, 2] {
        until(|| {
            let mut put = site.put_command(APP, &format!("m{host}"));
            put.args(["--connect-to", &format!("::{}:", address(host))]);
            succeeded(&put.output().expect("starts"))
        });
    }

    site.set_names(&MEMBERS.map(address));
    wait_status(&site, false);
}

#[test]
fn member_keeps_its_address_while_only_another_interface_has_one() {
    let Some(mut site) = NetworkedCluster::with_members("late-address", 1) else {
        return;
    };

    site.power_off(&[1]);
    for command in [
        "addr flush dev eth0",
        "link add other type veth peer name end",
        "addr add 172.17.0.1/16 dev other",
        "link set other up",
        "link set end up",
    ] {
        site.network.configure(1, command);
    }
    site.start(&[1]);
    site.member(1).wait_ready();

    let saved = fs::read_to_string(site.member(1).pki("advertise")).expect("exists");
    assert_eq!(saved, format!("auto,{}", address(1)));
}

/// The service is a stand-in that fails, in namespaces of its own. The member is then started as the real one would.
#[test]
fn init_accepts_a_forwarded_address() {
    const SCRIPT: &str = r#"
        set -e
        ip link set lo up
        for dir in /run /etc /var/lib; do mount -t tmpfs none $dir; done
        mkdir -p /run/systemd/system /etc/systemd/system /etc/kvorum /run/bin
        touch /etc/systemd/system/kvorum.service /etc/kvorum/kvorum.toml
        echo 'kvorum:x:0:0::/:/bin/false' >/etc/passwd
        echo 'kvorum:x:0:' >/etc/group
        printf '#!/bin/sh\necho ActiveState=failed\n' >/run/bin/systemctl
        chmod +x /run/bin/systemctl

        PATH=/run/bin:$PATH "$0" init --advertise 203.0.113.5 || true
        "$0" serve --existing --config /etc/kvorum/kvorum.toml &
        until "$0" member list | grep https://; do kill -0 $!; sleep 0.2; done
        kill $!
    "#;

    if program_or_skip("ip").is_none()
        || !can_unshare_or_skip("mount and network namespaces", "-rmn")
    {
        return;
    }
    let mut command = Host::LOCAL.command("unshare");
    command.args(["-rmn", "sh", "-c", SCRIPT]);
    let printed = text(&output(command.arg(kvorum_bin())));

    assert!(printed.contains("must be forwarded"), "{printed}");
    assert!(
        printed.contains("  https://203.0.113.5:2380  "),
        "{printed}"
    );
}
