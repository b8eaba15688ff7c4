//! Scripts of the published clients on a cluster: through a follower only, and with all endpoints.

use std::process::Command;

use super::{members::Cluster, one_at_a_time};
use crate::client_libraries;

/// The address of a follower, and those of all members.
async fn endpoints(cluster: &Cluster) -> (String, String) {
    let leader = cluster.agreed().await;
    let follower = cluster.server((leader + 1) % 3).address();
    let all: Vec<String> = (0..3)
        .map(|place| cluster.server(place).address())
        .collect();
    (follower, all.join(","))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn the_clients_scripts_pass_through_a_follower_and_with_three_endpoints() {
    let go = client_libraries::go_client();
    let python = client_libraries::python_client();
    let rust = client_libraries::rust_client();

    let _one = one_at_a_time().await;
    let cluster = Cluster::start("suites", 3);
    let (follower, all) = endpoints(&cluster).await;

    if let Some(program) = go {
        // Left out: the first is long and changes the leader, the second expects a single member.
        let mut command = Command::new(program);
        command.args([&follower, "fencing", "maintenance"]);
        client_libraries::passes("go-client", "a follower", &mut command);
    }

    if let Some((python, script)) = python {
        // Left out: it expects a single member.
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
