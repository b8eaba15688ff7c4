//! Definition of all settings. Each is a flag, a `KVORUM_…` environment variable and a configuration file key.
//!
//! The help text, `packaging/kvorum.toml` and the tables in `assets/manual/settings.md` are generated from this table.
//! After changing it, run `KVORUM_TEST_UPDATE=1 cargo test -p kvorum --bin kvorum generated`.

#[derive(Clone, Copy, Debug)]
pub(crate) struct ConfigOption {
    /// Heading in the help, the example configuration and the manual.
    pub(crate) section: &'static str,
    /// Name of the flag and of the configuration file key.
    pub(crate) name: &'static str,
    /// Placeholder for the value in the help.
    pub(crate) value_name: &'static str,
    /// Description, without a trailing period.
    pub(crate) help: &'static str,
    pub(crate) default: Option<&'static str>,
    /// Describes a default that is not a fixed value.
    pub(crate) default_description: Option<&'static str>,
    /// Value in the example configuration. Required if there is no default.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "read by the documentation generator")
    )]
    pub(crate) example: Option<&'static str>,
    /// Markdown link to more details in the manual.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "read by the documentation generator")
    )]
    pub(crate) see: Option<&'static str>,
    /// Shown by `--help`, not only by `--help-all`.
    pub(crate) is_common: bool,
    /// Expected to differ between members, so the console does not flag differences.
    pub(crate) is_per_member: bool,
    pub(crate) reload: Reload,
}

/// Whether a running member accepts a new value. `crate::reload` applies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reload {
    /// Any change requires a restart.
    Never,
    /// The path and content of the file may change, but setting or unsetting it requires a restart.
    File,
    Always,
}

impl ConfigOption {
    const fn new(
        section: &'static str,
        name: &'static str,
        value_name: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            section,
            name,
            value_name,
            help,
            default: None,
            default_description: None,
            example: None,
            see: None,
            is_common: false,
            is_per_member: false,
            reload: Reload::Never,
        }
    }

    const fn default(self, value: &'static str) -> Self {
        Self {
            default: Some(value),
            ..self
        }
    }

    const fn defaults_to(self, description: &'static str) -> Self {
        Self {
            default_description: Some(description),
            ..self
        }
    }

    const fn example(self, value: &'static str) -> Self {
        Self {
            example: Some(value),
            ..self
        }
    }

    const fn see(self, link: &'static str) -> Self {
        Self {
            see: Some(link),
            ..self
        }
    }

    const fn common(self) -> Self {
        Self {
            is_common: true,
            ..self
        }
    }

    const fn per_member(self) -> Self {
        Self {
            is_per_member: true,
            ..self
        }
    }

    const fn reload(self, reload: Reload) -> Self {
        Self { reload, ..self }
    }

    /// Returns the name of the environment variable.
    pub(crate) fn variable(&self) -> String {
        format!(
            "{VARIABLE_PREFIX}{}",
            self.name.to_uppercase().replace('-', "_")
        )
    }

    pub(crate) fn is_bool(&self) -> bool {
        self.value_name == "BOOL"
    }
}

pub(crate) const VARIABLE_PREFIX: &str = "KVORUM_";

/// Path of the configuration file. It is not in [`OPTIONS`], because the file cannot set it.
pub(crate) const CONFIG: ConfigOption = ConfigOption::new(
    "Member and data",
    "config",
    "FILE",
    "Configuration file (TOML); keys are named like the flags",
)
.common();

/// Defines [`OPTIONS`] and a constant with the name of each setting.
macro_rules! options {
    ($($section:literal {
        $($constant:ident $name:literal $value_name:literal $help:literal $(.$method:ident($($arg:expr)?))*;)*
    })*) => {
        $($(pub(crate) const $constant: &str = $name;)*)*

        /// All settings, in documentation order.
        pub(crate) const OPTIONS: &[ConfigOption] =
            &[$($(ConfigOption::new($section, $name, $value_name, $help)$(.$method($($arg)?))*,)*)*];
    };
}

options! {
    "Member and data" {
        DATA_DIR "data-dir" "DIR" "Path to the data directory; `~/.local/state/kvorum` for an ordinary user"
            .default(DATA_DIR_DEFAULT).common().per_member();
        NAME "name" "NAME" "Human-readable name of this member"
            .defaults_to("previous name, or host name").example("node1").common().per_member();
        ADVERTISE "advertise" "HOSTS"
            "Addresses or DNS names of this host, or `auto`. Serves clients (port 2379) and peers (port 2380) there \
             with TLS unless URLs are set. Saved for later starts"
            .example("node1.example").see("[Addresses](unattended-operation.md#addresses)").common().per_member();
    }
    "Addresses" {
        LISTEN_CLIENT_URLS "listen-client-urls" "URLS"
            "URLs to listen on for client traffic: gRPC, JSON, health, version and metrics"
            .default("https://127.0.0.1:2379").common().per_member();
        ADVERTISE_CLIENT_URLS "advertise-client-urls" "URLS" "Client URLs to publish in the member list"
            .defaults_to("the listen addresses").example("https://node1.example:2379").per_member();
        LISTEN_PEER_URLS "listen-peer-urls" "URLS"
            "URLs to listen on for peer traffic; not needed for a single-member cluster"
            .example("https://10.0.0.1:2380").common().per_member();
        INITIAL_ADVERTISE_PEER_URLS "initial-advertise-peer-urls" "URLS"
            "Peer URLs to advertise to the cluster; used only on the first start"
            .defaults_to("the listen addresses").example("https://node1.example:2380").per_member();
        LISTEN_METRICS_URLS "listen-metrics-urls" "URLS"
            "Additional URLs to listen on for metrics and health checks, or `none`"
            .default("http://127.0.0.1:2381").per_member();
        LISTEN_CONSOLE_URL "listen-console-url" "URL" "URL to listen on for the web console, or `none`"
            .default("https://127.0.0.1:2382").common().per_member();
    }
    "Cluster" {
        INITIAL_CLUSTER "initial-cluster" "MEMBERS" "Initial members as `NAME=URL,...`; used only on the first start"
            .defaults_to("only this member")
            .example("a=https://a.example:2380,b=https://b.example:2380,c=https://c.example:2380").per_member();
        INITIAL_CLUSTER_STATE "initial-cluster-state" "STATE"
            "`new` to bootstrap a cluster, or `existing` to join a running one"
            .default("new").per_member();
        CLUSTER_NAME "cluster-name" "NAME" "Name of the cluster in the console and in notifications"
            .defaults_to("the cluster token").example("production").reload(Reload::Always);
        INITIAL_CLUSTER_TOKEN "initial-cluster-token" "TOKEN"
            "Token from which unique cluster and member IDs are derived at bootstrap"
            .default("etcd-cluster");
        STRICT_RECONFIG_CHECK "strict-reconfig-check" "BOOL" "Reject membership changes that could cause loss of quorum"
            .default("true");
        MAX_LEARNERS "max-learners" "N" "Maximum number of learners in the cluster"
            .default("1");
        AUTO_PROMOTE "auto-promote" "BOOL" "Promote this learner to a voter once it has caught up"
            .default("false");
        HEARTBEAT_INTERVAL "heartbeat-interval" "DURATION" "Interval between leader heartbeats"
            .default("100ms");
        ELECTION_TIMEOUT "election-timeout" "DURATION" "Time without a heartbeat before a follower starts an election"
            .default("1000ms");
    }
    "Certificates" {
        CERT_FILE "cert-file" "FILE" "Server certificate chain (PEM) for the client, metrics and console URLs"
            .defaults_to("issued by the cluster CA").example("/etc/kvorum/server.crt")
            .per_member().reload(Reload::File);
        KEY_FILE "key-file" "FILE" "Private key (PEM) for `cert-file`"
            .example("/etc/kvorum/server.key").per_member().reload(Reload::File);
        TRUSTED_CA_FILE "trusted-ca-file" "FILE"
            "CA certificates (PEM); TLS clients must present a certificate signed by one of them"
            .example("/etc/kvorum/clients-ca.crt").reload(Reload::File);
        CLIENT_CRL_FILE "client-crl-file" "FILE"
            "Client certificate revocation list (PEM or DER); requires `trusted-ca-file`"
            .example("/etc/kvorum/clients.crl").reload(Reload::File);
        CLIENT_CERT_ALLOWED_CN "client-cert-allowed-cn" "NAMES"
            "Allowed common names in client certificates; requires `trusted-ca-file`"
            .defaults_to("any").example("app");
        CLIENT_CERT_ALLOWED_HOSTNAME "client-cert-allowed-hostname" "NAMES"
            "Allowed host names or addresses in client certificates; requires `trusted-ca-file`"
            .defaults_to("any").example("app.example");
        TLS_MIN_VERSION "tls-min-version" "VERSION" "Minimum TLS version: `TLS1.2` or `TLS1.3`"
            .default("TLS1.2");
        TLS_MAX_VERSION "tls-max-version" "VERSION"
            "Maximum TLS version; peers that use the cluster CA require `TLS1.3`"
            .default("TLS1.3");
        CIPHER_SUITES "cipher-suites" "NAMES" "Allowed TLS 1.2 cipher suites, by IANA name"
            .defaults_to("all ECDHE suites with AEAD").example("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
        CLIENT_CERT_AUTH "client-cert-auth" "BOOL" "Require client certificates"
            .defaults_to("true with the cluster CA or `trusted-ca-file`").example("true");
        CLIENT_ALLOW_PLAINTEXT "client-allow-plaintext" "BOOL"
            "Allow `http://` client URLs, and `http://` metrics URLs on non-loopback addresses"
            .default("false");
        PEER_CERT_FILE "peer-cert-file" "FILE" "Peer certificate chain (PEM)"
            .defaults_to("issued by the cluster CA").example("/etc/kvorum/peer.crt").per_member().reload(Reload::File);
        PEER_KEY_FILE "peer-key-file" "FILE" "Private key (PEM) for `peer-cert-file`"
            .example("/etc/kvorum/peer.key").per_member().reload(Reload::File);
        PEER_TRUSTED_CA_FILE "peer-trusted-ca-file" "FILE"
            "CA certificates (PEM); peers must present a certificate signed by one of them"
            .example("/etc/kvorum/peer-ca.crt").reload(Reload::File);
        PEER_CLIENT_CERT_FILE "peer-client-cert-file" "FILE" "Certificate chain (PEM) for outgoing peer connections"
            .defaults_to("value of `peer-cert-file`").example("/etc/kvorum/peer-client.crt")
            .per_member().reload(Reload::File);
        PEER_CLIENT_KEY_FILE "peer-client-key-file" "FILE" "Private key (PEM) for `peer-client-cert-file`"
            .example("/etc/kvorum/peer-client.key").per_member().reload(Reload::File);
        PEER_CRL_FILE "peer-crl-file" "FILE"
            "Peer certificate revocation list (PEM or DER); requires `peer-trusted-ca-file`"
            .example("/etc/kvorum/peers.crl").reload(Reload::File);
        PEER_CLIENT_CERT_AUTH "peer-client-cert-auth" "BOOL"
            "Require peer certificates. Accepted for compatibility with etcd; cannot be disabled"
            .default("true");
        PEER_CERT_ALLOWED_CN "peer-cert-allowed-cn" "NAMES" "Allowed common names in peer certificates"
            .defaults_to("any").example("kvorum-member");
        PEER_CERT_ALLOWED_HOSTNAME "peer-cert-allowed-hostname" "NAMES"
            "Allowed host names or addresses in peer certificates"
            .defaults_to("any").example("node1.example");
        PEER_ALLOW_PLAINTEXT "peer-allow-plaintext" "BOOL" "Allow `http://` peer URLs"
            .default("false");
        MEMBER_CERT_TTL "member-cert-ttl" "DURATION"
            "Member certificate lifetime; the certificate is renewed after two thirds of it"
            .default("30d");
        CLIENT_CERT_TTL "client-cert-ttl" "DURATION" "Default client certificate lifetime"
            .default("90d");
        CONSOLE_CERT_TTL "console-cert-ttl" "DURATION" "Console certificate lifetime"
            .default("90d");
    }
    "Console" {
        CONSOLE_LOGIN "console-login" "MODE" "Console authentication: `required`, or `off` (loopback only)"
            .default("required");
        CONSOLE_ALLOW_PLAINTEXT "console-allow-plaintext" "BOOL" "Allow an `http://` console URL on loopback"
            .default("false");
        CONSOLE_ACME_NAMES "console-acme-names" "NAMES"
            "Public DNS names for which to obtain a console certificate via ACME; the CA connects to their port 443"
            .example("kvorum.example.com").per_member();
        CONSOLE_ACME_DIRECTORY "console-acme-directory" "URL" "ACME directory URL"
            .default(kvorum_pki::acme::LETS_ENCRYPT_PRODUCTION_DIRECTORY);
        CONSOLE_ACME_EMAIL "console-acme-email" "ADDRESSES" "Contact email addresses for the ACME account"
            .example("operator@example.com");
        CONSOLE_ACME_CA_FILE "console-acme-ca-file" "FILE" "CA certificates (PEM) for verifying the ACME server"
            .defaults_to("system roots").example("/etc/kvorum/acme-ca.crt");
    }
    "Passwords and tokens" {
        AUTH_TOKEN "auth-token" "TYPE"
            "Auth token type: `simple`, or `jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m`"
            .default("simple");
        AUTH_TOKEN_TTL "auth-token-ttl" "SECONDS" "Idle time in seconds after which a simple token expires"
            .default("300");
        BCRYPT_COST "bcrypt-cost" "N" "bcrypt cost factor for password hashing"
            .default("10");
        MAX_FAILED_LOGINS_PER_MINUTE "max-failed-logins-per-minute" "N"
            "Failed logins allowed per user, address and minute before further attempts are throttled"
            .default("20");
    }
    "Storage" {
        QUOTA_BACKEND_BYTES "quota-backend-bytes" "BYTES" "Storage quota; writes are rejected once it is exceeded"
            .default("2GiB").common();
        AUTO_COMPACTION_MODE "auto-compaction-mode" "MODE"
            "How to interpret `auto-compaction-retention`: `periodic` (a duration) or `revision` (a count)"
            .default("periodic");
        AUTO_COMPACTION_RETENTION "auto-compaction-retention" "RETENTION"
            "History to retain: `auto` (as much as quota and disk allow), a duration such as `30m`, a number of hours \
             or revisions, or `0` to disable auto-compaction"
            .default("auto").common();
    }
    "Backups" {
        BACKUP_TARGET "backup-target" "TARGET"
            "Target for continuous backups, the same on all members: a directory or `s3://BUCKET/PREFIX`"
            .example("/var/lib/kvorum-backups").see("[Backups](backup-and-recovery.md)");
        BACKUP_INTERVAL "backup-interval" "DURATION"
            "Interval between full snapshots; changes in between are archived within seconds"
            .default("1d");
        BACKUP_RETENTION "backup-retention" "DURATION" "Backup retention period; any point within it can be restored"
            .default("30d");
        BACKUP_MEMBER "backup-member" "NAME" "Member that writes the backups"
            .defaults_to("the leader").example("node1");
        BACKUP_PUBLIC_KEYS "backup-public-keys" "KEYS" "Public keys for backup encryption, from `kvorum backup-key`"
            .defaults_to("no encryption").example("age1...")
            .see("[Encryption](backup-and-recovery.md#encrypt-the-backups)");
        BACKUP_ALLOWED_PATHS "backup-allowed-paths" "PATHS"
            "Paths under which a backup directory from the cluster settings must lie, or `none`"
            .defaults_to("/mnt, /srv, and the data directory with -backups appended").example("/mnt/backups");
        AUTO_RESTORE "auto-restore" "BOOL"
            "Restore the latest backup at startup if the data of a single-member cluster is corrupt"
            .default("false")
            .see("[Unattended operation](unattended-operation.md#a-single-member-with-a-corrupt-disk)");
    }
    "Limits" {
        MAX_TXN_OPS "max-txn-ops" "N" "Maximum number of operations in a transaction"
            .default("128");
        MAX_REQUEST_BYTES "max-request-bytes" "BYTES" "Maximum request size"
            .default("1536KiB");
        MAX_CONCURRENT_STREAMS "max-concurrent-streams" "N" "Maximum concurrent requests and streams per connection"
            .default("4294967295");
        MAX_CLIENT_REQUESTS "max-client-requests" "N"
            "Maximum concurrent requests per client (by certificate or address). Up to 64 times as many are queued; \
             beyond that, the client's connections are throttled"
            .default("1024");
        MAX_CLIENT_STREAMS "max-client-streams" "N"
            "Maximum open streams, locks and election campaigns per client, across all its connections"
            .default("65536");
        MEMORY_LIMIT "memory-limit" "BYTES" "Memory that this member may use; sizes all caches and buffers"
            .defaults_to("the limit of the cgroup, or the memory of the host").example("256MiB").per_member();
        LARGE_REQUEST_MEMORY "large-request-memory" "BYTES" "Memory budget shared by large requests and responses"
            .defaults_to("1/8 of the memory limit, at most 1GiB").example("64MiB");
        IO_THREADS "io-threads" "N" "Number of threads that serve clients"
            .defaults_to("based on the CPU count").example("2");
    }
    "HTTP, gRPC and logging" {
        ENABLE_GRPC_GATEWAY "enable-grpc-gateway" "BOOL" "Enable the JSON gateway under `/v3/`"
            .default("true");
        CORS "cors" "ORIGINS" "Allowed CORS origins, or `*` for any"
            .default("*");
        HOST_WHITELIST "host-whitelist" "HOSTS" "Allowed host names in plaintext HTTP requests, or `*` for any"
            .default("*");
        WATCH_PROGRESS_NOTIFY_INTERVAL "watch-progress-notify-interval" "DURATION"
            "Interval between progress notifications on an idle watch"
            .default("10m");
        GRPC_KEEPALIVE_MIN_TIME "grpc-keepalive-min-time" "DURATION"
            "Minimum interval between client pings; clients that ping more often are disconnected"
            .default("5s");
        GRPC_KEEPALIVE_INTERVAL "grpc-keepalive-interval" "DURATION" "Interval between server pings to an idle client"
            .default("2h");
        GRPC_KEEPALIVE_TIMEOUT "grpc-keepalive-timeout" "DURATION"
            "Time to wait for a ping response before closing the connection"
            .default("20s");
        METRICS "metrics" "DETAIL" "Metrics detail: `basic`, or `extensive` to add gRPC latency histograms"
            .default("basic");
        LOG_LEVEL "log-level" "LEVEL" "Log level: `debug`, `info`, `warn` or `error`"
            .default("info").common().reload(Reload::Always);
        LOG_FORMAT "log-format" "FORMAT" "Log format: `json` or `text`"
            .default("json");
        TRACING_ENDPOINT "tracing-endpoint" "URL" "OpenTelemetry collector to export request traces to (OTLP over gRPC)"
            .example("http://127.0.0.1:4317").see("[Traces](monitoring.md#traces)");
        TRACING_SAMPLES_PER_MILLION "tracing-samples-per-million" "N"
            "Requests to sample per million, unless the client has made a sampling decision"
            .default("0");
        WELCOME "welcome" "BOOL" "Print getting-started instructions at startup and log only warnings and errors"
            .defaults_to("true on a terminal if no log flags are set").example("false");
    }
}

/// Data directory of the packaged service.
pub(crate) const DATA_DIR_DEFAULT: &str = "/var/lib/kvorum";

pub(crate) fn find(name: &str) -> Option<&'static ConfigOption> {
    OPTIONS.iter().find(|option| option.name == name)
}

/// Returns the known name closest to a mistyped one, if any is close enough.
pub(crate) fn suggest<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|name| (strsim::jaro_winkler(typed, name), name))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}
