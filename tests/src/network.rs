//! Hosts on one Ethernet segment, as network namespaces.
//!
//! A user who may not create those gets them inside a user namespace, in which commands run as root.

use std::io::Read as _;
use std::process::{Child, Command, Stdio};

use crate::cli::{Host, output, succeeded};
use crate::skip::{NOT_PERMITTED, program_or_skip, skip};

/// The number in the address of the test process; see [`Network::connect_test_process`].
pub const TEST_PROCESS: usize = 254;

/// A bridge and the namespaces of the hosts, which are numbered from 1. Dropping it removes them.
pub struct Network {
    /// Has the bridge.
    hub: Namespace,
    hosts: Vec<Namespace>,
}

/// Returns a host's initial address.
pub fn address(host: usize) -> String {
    format!("10.77.0.{host}")
}

impl Network {
    /// Creates four hosts. Returns `None`, after reporting a skip, where namespaces cannot be created.
    pub fn new() -> Option<Self> {
        Self::with_hosts(4)
    }

    /// Like [`new`](Self::new), with any number of hosts.
    pub fn with_hosts(count: usize) -> Option<Self> {
        program_or_skip("ip")?;

        // A user namespace may lack the capabilities, and the kernel may lack the drivers.
        let hub = Namespace::create().filter(|hub| {
            let steps = ["link add hub0 up type bridge", "link add type veth"];
            steps.iter().all(|step| hub.try_ip(step).is_ok())
        });
        let Some(hub) = hub else {
            skip("network namespaces", NOT_PERMITTED);
            return None;
        };

        let hosts = (1..=count).map(|number| {
            let host = hub.create_sibling();
            let pid = host.holder.id();
            hub.ip(&format!(
                "link add p{number} type veth peer name eth0 netns {pid}"
            ));
            hub.ip(&format!("link set p{number} master hub0 up"));

            host.ip(&format!("addr add {}/24 dev eth0", address(number)));
            host.ip("link set eth0 up");
            host.ip("link set lo up");
            host
        });

        let hosts = hosts.collect();
        Some(Self { hub, hosts })
    }

    /// Lets the test process reach the hosts. It must be root, and have a network namespace of its own, because all
    /// networks have the same addresses.
    pub fn connect_test_process(&self) {
        let hub = self.hub.holder.id();
        for step in [
            format!("link add eth0 type veth peer name test netns {hub}"),
            "link set eth0 up".to_owned(),
            format!("addr add {}/24 dev eth0", address(TEST_PROCESS)),
        ] {
            let done = succeeded(&output(Command::new("ip").args(step.split(' '))));
            done.unwrap_or_else(|error| panic!("ip {step}: {error}"));
        }
        self.hub.ip("link set test master hub0 up");
    }

    /// Returns a host with its initial address. Each of its commands has a mount namespace of its own.
    pub fn host(&self, host: usize) -> Host {
        let mut prefix = self.hosts[host - 1].prefix();
        prefix.extend(["unshare", "--mount"].map(str::to_owned));
        Host {
            ip: address(host).parse().expect("an IPv4 address"),
            prefix,
        }
    }

    /// Runs `ip` on a host.
    pub fn configure(&self, host: usize, args: &str) {
        self.hosts[host - 1].ip(args);
    }

    /// Replaces the IPv4 address of a host, as a DHCP client does.
    pub fn set_address(&self, host: usize, address: &str) {
        self.configure(host, "-4 addr flush dev eth0");
        self.configure(host, &format!("addr add {address}/24 dev eth0"));
        // In place of the gratuitous ARP with which DHCP clients announce an address.
        self.hosts
            .iter()
            .for_each(|host| host.ip("neigh flush all"));
    }
}

/// A network namespace without a name. It lasts while a process is in it, so not even a killed test leaves it behind.
struct Namespace {
    /// Waits in the namespace until its input is closed.
    holder: Child,
    has_user_namespace: bool,
}

impl Namespace {
    /// Returns `None` if that is not permitted, with or without a user namespace.
    fn create() -> Option<Self> {
        let hold = |flags, has_user_namespace| {
            Self::hold(Command::new("unshare").arg(flags), has_user_namespace)
        };
        hold("-nm", false).or_else(|| hold("-rnm", true))
    }

    /// Creates another network namespace, in the same user namespace.
    fn create_sibling(&self) -> Self {
        let sibling = Self::hold(
            self.command("unshare").arg("--net"),
            self.has_user_namespace,
        );
        sibling.expect("a second namespace is permitted like the first")
    }

    /// Starts the holder under `unshare`, and waits until it is in its namespace.
    fn hold(unshare: &mut Command, has_user_namespace: bool) -> Option<Self> {
        unshare.args(["sh", "-c", "echo && read -r _"]);
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut namespace = Self {
            holder: unshare.spawn().ok()?,
            has_user_namespace,
        };

        let mut output = namespace.holder.stdout.take().expect("piped");
        output.read_exact(&mut [0]).is_ok().then_some(namespace)
    }

    /// Returns the program and the arguments that run a command in this namespace.
    fn prefix(&self) -> Vec<String> {
        let target = format!("--target={}", self.holder.id());
        let mut words = vec!["nsenter", &target, "--net"];
        if self.has_user_namespace {
            words.extend(["--user", "--preserve-credentials"]);
        }
        words.into_iter().map(str::to_owned).collect()
    }

    fn command(&self, program: &str) -> Command {
        let prefix = self.prefix();
        Host {
            prefix,
            ..Host::LOCAL
        }
        .command(program)
    }

    fn try_ip(&self, args: &str) -> Result<String, String> {
        succeeded(&output(self.command("ip").args(args.split(' '))))
    }

    fn ip(&self, args: &str) {
        if let Err(error) = self.try_ip(args) {
            panic!("ip {args}: {error}");
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.holder.wait();
    }
}
