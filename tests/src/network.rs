//! Hosts on one Ethernet segment, as network namespaces.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::cli::Host;
use crate::skip::{program_or_skip, skip};

/// The number in the address of the test process; see [`Network::connect_test_process`].
pub const TEST_PROCESS: usize = 254;

/// A bridge and the namespaces of the hosts, which are numbered from 1. Dropping it removes them.
pub struct Network {
    tag: String,
    hosts: usize,
}

/// Returns a host's initial address.
pub fn address(host: usize) -> String {
    format!("10.77.0.{host}")
}

fn ip(args: &str) -> bool {
    let status = Command::new("ip")
        .args(args.split(' '))
        .stderr(Stdio::null())
        .status();
    status.is_ok_and(|status| status.success())
}

impl Network {
    /// Creates four hosts. Returns `None`, after reporting a skip, where namespaces cannot be created.
    pub fn new() -> Option<Self> {
        Self::with_hosts(4)
    }

    /// Like [`new`](Self::new), with any number of hosts.
    pub fn with_hosts(hosts: usize) -> Option<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);

        program_or_skip("ip")?;
        let tag = format!(
            "kv{}-{}",
            std::process::id(),
            CREATED.fetch_add(1, Ordering::Relaxed)
        );

        let mut steps = vec![
            format!("netns add {tag}-hub"),
            format!("-n {tag}-hub link add hub0 up type bridge"),
        ];
        for host in 1..=hosts {
            steps.extend([
                format!("netns add {tag}-{host}"),
                format!(
                    "-n {tag}-hub link add p{host} type veth peer name eth0 netns {tag}-{host}"
                ),
                format!("-n {tag}-hub link set p{host} master hub0 up"),
                format!("-n {tag}-{host} addr add {}/24 dev eth0", address(host)),
                format!("-n {tag}-{host} link set eth0 up"),
                format!("-n {tag}-{host} link set lo up"),
            ]);
        }

        let network = Self { tag, hosts };
        if !steps.iter().all(|step| ip(step)) {
            skip("network namespaces", "this user cannot create them");
            return None;
        }

        Some(network)
    }

    /// Lets the test process reach the hosts. It must have a network namespace of its own, because all networks have
    /// the same addresses.
    pub fn connect_test_process(&self) {
        let tag = &self.tag;
        for step in [
            format!("link add eth0 type veth peer name test netns {tag}-hub"),
            "link set eth0 up".to_owned(),
            format!("-n {tag}-hub link set test master hub0 up"),
            format!("addr add {}/24 dev eth0", address(TEST_PROCESS)),
        ] {
            assert!(ip(&step), "ip {step}");
        }
    }

    /// Returns a host with its initial address.
    pub fn host(&self, host: usize) -> Host {
        let namespace = format!("{}-{host}", self.tag);
        Host {
            ip: address(host).parse().expect("an IPv4 address"),
            prefix: ["ip", "netns", "exec", &namespace]
                .map(str::to_owned)
                .into(),
        }
    }

    /// Runs `ip` on a host.
    pub fn configure(&self, host: usize, args: &str) {
        assert!(ip(&format!("-n {}-{host} {args}", self.tag)), "ip {args}");
    }

    /// Replaces the IPv4 address of a host, as a DHCP client does.
    pub fn set_address(&self, host: usize, address: &str) {
        self.configure(host, "-4 addr flush dev eth0");
        self.configure(host, &format!("addr add {address}/24 dev eth0"));
        // In place of the gratuitous ARP with which DHCP clients announce an address.
        (1..=self.hosts).for_each(|host| self.configure(host, "neigh flush all"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for name in (1..=self.hosts)
            .map(|host| host.to_string())
            .chain(["hub".to_owned()])
        {
            ip(&format!("netns del {}-{name}", self.tag));
        }
    }
}
