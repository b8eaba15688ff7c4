//! Scripts of the published clients on a cluster: through a follower only, and with all endpoints.

use std::process::Command;

use kvorum_tests::cluster::Cluster;

use crate::client_libraries;

/// Returns a follower's address and the addresses of all members.
async fn endpoints(cluster: &Cluster) -> (String, String) {
    let leader = cluster.wait_for_stable_leader().await;
    let follower = cluster.members[(leader + 1) % 3].address().to_string();
    let all: Vec<String> = (0..3)
        .map(|index| cluster.members[index].address().to_string())
        .collect();
    (follower, all.join(","))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_work_through_follower_and_all_endpoints() {
    let go = client_libraries::go_client();
    let python = client_libraries::python_client();
    let rust = client_libraries::rust_client();

    let cluster = Cluster::start("suites", 3);
    let (follower, all) = endpoints(&cluster).await;

    if let Some(program) = go {
        // Skipped checks: the first is slow and changes the leader, the second expects a single member.
        let mut command = Command::new(program);
        command.args([&follower, "fencing", "maintenance"]);
        client_libraries::passes("go-client", "a follower", &mut command);
    }

    if let Some((python, script)) = python {
        // Skipped check: it expects a single member.
        let mut command = Command::new(python);
        command
            .arg(script)
            .args([&follower, "status members alarms"]);
        client_libraries::passes("python-client", "a follower", &mut command);
    }

    if let Some(program) = rust {
        for (name, endpoints) in [("a follower", &follower), ("all three", &all)] {
            let mut command = Command::new(&program);
            command.arg(endpoints).env("MEMBERS", "3");
            client_libraries::passes("rust-client", name, &mut command);
        }
    }
}
