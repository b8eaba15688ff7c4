//! One row per setting: constant, name, type with its bounds, and help, followed by the optional columns. The scope is
//! the host unless the row says otherwise.
//!
//! The flags, the console's forms, `packaging/kvorum.toml` and the tables in `assets/manual/settings.md` come from this
//! table. After changing it, run `KVORUM_TEST_UPDATE=1 cargo test -p kvorum-daemon generated`.

use std::time::Duration;

use crate::definition::Scope::{Both, Cluster};
use crate::definition::{Reload, SettingDefinition, SettingKind, SettingTopic};
use crate::validators;

/// Data directory of the packaged service.
pub const DATA_DIR_DEFAULT: &str = "/var/lib/kvorum";
/// Maximum of [`IO_THREADS`], which also limits its default.
pub const IO_THREADS_MAX: u64 = 128;

/// Path of the configuration file. It is not in the table, because the file cannot set it.
pub const CONFIG: SettingDefinition = SettingDefinition::new(
    SettingTopic::Site,
    "config",
    text("FILE"),
    "Configuration file (TOML); keys are named like the flags",
)
.common();

/// Defines [`SETTINGS`] and a constant with the name of each setting.
macro_rules! settings {
    ($($topic:ident {
        $($constant:ident $name:literal $type:ident $bounds:tt $help:literal $(.$column:ident $value:tt)*;)*
    })*) => {
        $($(#[doc = $help] pub const $constant: &str = $name;)*)*

        pub(crate) const SETTINGS: &[SettingDefinition] =
            &[$($(SettingDefinition::new(SettingTopic::$topic, $name, $type $bounds, $help)$(.$column $value)*,)*)*];
    };
}

settings! {
    Site {
        MEMBERS "members" text("HOSTS")
            "Hosts that form the cluster automatically, as `[NAME=]HOST[:PORT],...`. Give all of them the same list"
            .example("kv1.example,kv2.example,kv3.example").see("[A cluster from one file](declared-cluster.md)").reload(Reload::Always).common();
        BOOTSTRAP_SECRET_FILE "bootstrap-secret-file" text("FILE")
            "File with the secret that all hosts in `members` share. Generate it with `openssl rand -hex 32`"
            .example("/etc/kvorum/bootstrap-secret").reload(Reload::Always).common();
        ARBITERS "arbiters" text("HOSTS") "Hosts from `members` that join as arbiters, which vote but serve no clients"
            .example("kv3.example").reload(Reload::Always).common();
        LISTEN_CONSOLE_URL "listen-console-url" text("URL") "URL to listen on for the web console, or `none`"
            .default("https://127.0.0.1:2382").per_member().common();
        NAME "name" text("NAME") "Human-readable name of this member"
            .defaults_to("the name from the previous start, otherwise the host name").example("node1").per_member().common();
        ADVERTISE "advertise" text("HOSTS")
            "Addresses or DNS names of this host, or `auto`. Unless you set URLs, the member serves clients (port \
             2379) and peers (port 2380) there with TLS. The value is saved for later starts"
            .example("node1.example").see("[Addresses](unattended-operation.md#addresses)").per_member().common();
        DATA_DIR "data-dir" text("DIR") "Path to the data directory; `~/.local/state/kvorum` for an ordinary user"
            .default(DATA_DIR_DEFAULT).per_member().common();
        MEMORY_LIMIT "memory-limit" bytes(32 * MIB, PIB) "Memory that this member may use; sizes all caches and buffers"
            .defaults_to("the limit of the cgroup, or the memory of the host").example("256MiB").per_member().common();
    }
    Backups {
        BACKUP_TARGET "backup-target" text("TARGET")
            "Target for continuous backups, the same on all members: a directory or `s3://BUCKET/PREFIX`"
            .example("/var/lib/kvorum-backups").see("[Backups](backup/set-up.md)")
            .scope(Both, "Backup target").validator(validators::backup_target).common();
        BACKUP_INTERVAL "backup-interval" long_duration(seconds(10), days(36_500))
            "Interval between full snapshots; changes in between are archived within seconds"
            .default("1d")
            .scope(Both, "Snapshot interval");
        BACKUP_RETENTION "backup-retention" long_duration(seconds(10), days(36_500))
            "Backup retention period; any point within it can be restored"
            .default("30d")
            .scope(Both, "Backup retention");
        BACKUP_MEMBER "backup-member" text("NAME") "Member that writes the backups"
            .defaults_to("the leader").example("node1")
            .scope(Both, "Backup member");
        BACKUP_KEY "backup-key" text("KEY") "Key with which the members encrypt backups. `kvorum backup setup` derives it from the recovery key"
            .scope(Cluster, "Backup key").secret();
        BACKUP_KEY_FILE "backup-key-file" text("FILE")
            "File with the key that encrypts backups, from `kvorum backup setup --backup-key-file`. Used until the \
             cluster setting `backup-key` is set"
            .example("/etc/kvorum/backup.key").see("[Unattended setup](backup/set-up.md)").common();
        RESTORE_DRILL "restore-drill" boolean()
            "Pauses backups and notifications in a restored cluster, whose original may still be running"
            .default("false").scope(Cluster, "Restore drill");
        BACKUP_ALLOWED_PATHS "backup-allowed-paths" text("PATHS")
            "Directories under which this host accepts a backup target from the cluster settings, or `none`"
            .defaults_to("/mnt, /srv, and the data directory with -backups appended").example("/mnt/backups");
        BACKUP_S3_ENDPOINT "backup-s3-endpoint" text("URL") "URL of the S3 server. To change it, you must also enter the secret key again"
            .defaults_to("Amazon S3").scope(Cluster, "S3 endpoint");
        BACKUP_S3_REGION "backup-s3-region" text("REGION") "Region of the bucket"
            .defaults_to("us-east-1").scope(Cluster, "S3 region").validator(validators::s3_region);
        BACKUP_S3_ACCESS_KEY "backup-s3-access-key" text("ID") "Access key ID"
            .defaults_to("the IAM role of the host")
            .scope(Cluster, "S3 access key").validator(validators::s3_access_key);
        BACKUP_S3_SECRET_KEY "backup-s3-secret-key" text("KEY") "Secret access key"
            .scope(Cluster, "S3 secret key").secret();
        BACKUP_S3_CA "backup-s3-ca" pem() "CA certificates (PEM) for verifying the S3 server"
            .defaults_to("system roots").scope(Cluster, "S3 CA certificate");
    }
    Notifications {
        HEALTH_PING_URL "health-ping-url" text("URL")
            "URL of a dead man's switch, such as Healthchecks or Uptime Kuma, to which this member sends heartbeats"
            .example("https://healthchecks.example.com/ping/UUID").see("[Heartbeats](notifications.md#heartbeats)")
            .secret().per_member();
        HEALTH_PING_INTERVAL "health-ping-interval" duration(seconds(1), days(1))
            "Interval between heartbeats to `health-ping-url`"
            .default("1m");
        NOTIFICATION_CHANNELS "notification-channels" json() "Webhooks and email recipients that receive alerts"
            .scope(Cluster, "Notification channels");
        NOTIFICATION_SECRETS "notification-secrets" json() "URLs, tokens and passwords of the notification channels"
            .scope(Cluster, "Channel credentials").secret();
    }
    Storage {
        QUOTA_BACKEND_BYTES "quota-backend-bytes" bytes(16 * KIB, PIB)
            "Storage quota; writes are rejected once it is exceeded. If a voter's disk is smaller than 10 GiB, the default \
             is a fifth of that disk"
            .default("2GiB")
            .scope(Both, "Storage quota");
        AUTO_COMPACTION_MODE "auto-compaction-mode" choice("MODE", &["periodic", "revision"])
            "Whether the history retention is a duration (`periodic`) or a number of revisions (`revision`)"
            .default("periodic")
            .scope(Both, "Compaction mode");
        AUTO_COMPACTION_RETENTION "auto-compaction-retention" text("RETENTION")
            "History to retain: `auto` (about 64 MiB, or as much as the live data), a duration such as `30m`, a number of \
             hours or revisions, or `0` to disable auto-compaction"
            .default("auto")
            .scope(Both, "History retention");
    }
    Addresses {
        LISTEN_CLIENT_URLS "listen-client-urls" text("URLS")
            "URLs to listen on for client traffic: gRPC, JSON, health, version and metrics"
            .default("https://127.0.0.1:2379").per_member();
        ADVERTISE_CLIENT_URLS "advertise-client-urls" text("URLS") "Client URLs to publish in the member list"
            .defaults_to("the listen addresses").example("https://node1.example:2379").per_member();
        LISTEN_PEER_URLS "listen-peer-urls" text("URLS")
            "URLs to listen on for peer traffic; not needed for a single-member cluster"
            .example("https://10.0.0.1:2380").per_member();
        INITIAL_ADVERTISE_PEER_URLS "initial-advertise-peer-urls" text("URLS")
            "Peer URLs to advertise to the cluster; used only on the first start"
            .defaults_to("the listen addresses").example("https://node1.example:2380").per_member();
        LISTEN_METRICS_URLS "listen-metrics-urls" text("URLS")
            "Additional URLs to listen on for metrics and health checks, or `none`"
            .default("http://127.0.0.1:2381").per_member();
        ADVERTISE_CONSOLE_URL "advertise-console-url" text("URL")
            "URL at which browsers reach the console through a reverse proxy or a forwarded port"
            .defaults_to("the listen address").example("https://kvorum.example.com")
            .see("[Reverse proxy](security/console.md#reverse-proxy)").per_member();
    }
    Cluster {
        CLUSTER_NAME "cluster-name" text("NAME") "Name of the cluster in the console and in notifications"
            .defaults_to("initial-cluster-token if you set it, otherwise a generated name such as cluster-3f9a12c4").example("production").reload(Reload::Always)
            .scope(Both, "Cluster name").validator(validators::cluster_name);
        MAX_FEATURE_LEVEL "max-feature-level" integer(1, u32::MAX as u64)
            "Highest feature level that the cluster may enable. Set it before an upgrade to keep a downgrade possible"
            .defaults_to("no limit").example("4").see("[Upgrade](upgrade.md)");
    }
    Certificates {
        TLS_MIN_VERSION "tls-min-version" text("VERSION") "Minimum TLS version: `TLS1.2` or `TLS1.3`"
            .default("TLS1.2");
        CLIENT_CERT_AUTH "client-cert-auth" boolean() "Require client certificates"
            .defaults_to("true with the cluster CA or `trusted-ca-file`").example("true");
        CLIENT_ALLOW_PLAINTEXT "client-allow-plaintext" boolean()
            "Allow `http://` client URLs, and `http://` metrics URLs on non-loopback addresses"
            .default("false");
        PEER_ALLOW_PLAINTEXT "peer-allow-plaintext" boolean() "Allow `http://` peer URLs"
            .default("false");
        TLS_SAN "tls-san" text("NAMES")
            "Additional DNS names or addresses in this member's certificates, such as one name for all members"
            .example("kvorum.example.com");
        MEMBER_CERT_TTL "member-cert-ttl" long_duration(seconds(30), days(3650))
            "Member certificate lifetime; the certificate is renewed after two thirds of it"
            .default("30d");
        CLIENT_CERT_TTL "client-cert-ttl" long_duration(seconds(30), days(3650)) "Lifetime of administrator certificates, and of client certificates that are renewed automatically"
            .default("90d");
        // Browsers reject longer lifetimes.
        CONSOLE_CERT_TTL "console-cert-ttl" long_duration(seconds(30), days(397)) "Console certificate lifetime"
            .default("90d");
    }
    Console {
        CONSOLE_LOGIN "console-login" choice("MODE", &["required", "off"])
            "Console authentication: `required`, or `off` (loopback only)"
            .default("required");
        CONSOLE_ALLOW_PLAINTEXT "console-allow-plaintext" boolean() "Allow an `http://` console URL on loopback"
            .default("false");
        CONSOLE_ACME_NAMES "console-acme-names" text("NAMES")
            "Public DNS names for which to obtain a console certificate via ACME; the CA connects to their port 443"
            .example("kvorum.example.com").per_member();
        CONSOLE_ACME_DIRECTORY "console-acme-directory" text("URL") "ACME directory URL"
            .default("https://acme-v02.api.letsencrypt.org/directory");
        CONSOLE_ACME_EMAIL "console-acme-email" text("ADDRESSES") "Contact email addresses for the ACME account"
            .example("operator@example.com");
        CONSOLE_ACME_CA_FILE "console-acme-ca-file" text("FILE") "CA certificates (PEM) for verifying the ACME server"
            .defaults_to("system roots").example("/etc/kvorum/acme-ca.crt");
    }
    Auth {
        AUTH_TOKEN_TTL "auth-token-ttl" whole_seconds(1, days(365).as_secs())
            "Idle time in seconds after which a simple token expires"
            .default("300");
        // At the maximum, each hash takes a day.
        BCRYPT_COST "bcrypt-cost" integer(4, 31) "bcrypt cost factor for password hashing"
            .default("10");
        // The rate limiter has millisecond resolution.
        MAX_FAILED_LOGINS_PER_MINUTE "max-failed-logins-per-minute" integer(1, 60_000)
            "Failed logins allowed per user, address and minute before further attempts are throttled"
            .default("20");
    }
    Limits {
        MAX_TXN_OPS "max-txn-ops" integer(1, 100_000) "Maximum number of operations in a transaction"
            .default("128");
        MAX_REQUEST_BYTES "max-request-bytes" bytes(KIB, 64 * MIB) "Maximum request size"
            .default("1536KiB");
        MAX_CLIENT_REQUESTS "max-client-requests" integer(1, 1_000_000)
            "Maximum concurrent requests per client (by certificate or address). Further ones wait"
            .default("1024");
        MAX_CLIENT_STREAMS "max-client-streams" integer(1, u32::MAX as u64)
            "Maximum open streams, locks and election campaigns per client, across all its connections"
            .default("65536");
        IO_THREADS "io-threads" integer(1, IO_THREADS_MAX) "Number of threads that serve clients"
            .defaults_to("based on the CPU count and the memory limit").example("2");
    }
    Serving {
        ENABLE_GRPC_GATEWAY "enable-grpc-gateway" boolean() "Enable the JSON gateway under `/v3/`"
            .default("true");
        CORS "cors" text("ORIGINS") "Allowed CORS origins, or `*` for any. If the list includes `same-origin`, plaintext requests from web pages of other origins are rejected"
            .default("*");
        HOST_WHITELIST "host-whitelist" text("HOSTS") "Allowed host names in plaintext HTTP requests, or `*` for any"
            .default("*");
        WATCH_PROGRESS_NOTIFY_INTERVAL "watch-progress-notify-interval" duration(millis(100), days(1))
            "Interval between progress notifications on an idle watch"
            .default("10m");
        METRICS "metrics" choice("DETAIL", &["basic", "extensive"])
            "Metrics detail: `basic`, or `extensive` to add gRPC latency histograms"
            .default("basic");
        LOG_LEVEL "log-level" choice("LEVEL", &["debug", "info", "warn", "error"])
            "Log level: `debug`, `info`, `warn` or `error`"
            .default("info").common().reload(Reload::Always)
            .scope(Both, "Log level");
        LOG_FORMAT "log-format" choice("FORMAT", &["json", "text"]) "Log format: `json` or `text`"
            .defaults_to("`text` in the journal, otherwise `json`").example("json");
        TRACING_ENDPOINT "tracing-endpoint" text("URL")
            "OpenTelemetry collector to export request traces to (OTLP over gRPC)"
            .example("http://127.0.0.1:4317").see("[Traces](monitoring.md#traces)");
        TRACING_SAMPLES_PER_MILLION "tracing-samples-per-million" integer(0, 1_000_000)
            "Number of requests per million to trace. A client's own sampling decision takes precedence"
            .default("0");
        WELCOME "welcome" boolean() "Print getting-started instructions at startup and log only warnings and errors"
            .defaults_to("true on a terminal if no log flags are set").example("false");
    }
    Console {
        MASKED_PREFIXES "masked-prefixes" list()
            "Key prefixes whose values are masked until revealed, in addition to Kubernetes Secrets"
            .scope(Cluster, "Masked prefixes");
        DISMISSED_ADVICE "dismissed-advice" list() "Health checks whose advice is hidden"
            .scope(Cluster, "Dismissed advice");
    }
    WithoutCa {
        CERT_FILE "cert-file" text("FILE") "Server certificate chain (PEM) for the client, metrics and console URLs"
            .defaults_to("issued by the cluster CA").example("/etc/kvorum/server.crt")
            .per_member().reload(Reload::File);
        KEY_FILE "key-file" text("FILE") "Private key (PEM) for `cert-file`"
            .example("/etc/kvorum/server.key").per_member().reload(Reload::File);
        TRUSTED_CA_FILE "trusted-ca-file" text("FILE")
            "CA certificates (PEM); TLS clients must present a certificate signed by one of them"
            .example("/etc/kvorum/clients-ca.crt").reload(Reload::File);
        CLIENT_CRL_FILE "client-crl-file" text("FILE")
            "Client certificate revocation list (PEM or DER); requires `trusted-ca-file`"
            .example("/etc/kvorum/clients.crl").reload(Reload::File);
        CLIENT_CERT_ALLOWED_CN "client-cert-allowed-cn" text("NAMES")
            "Allowed common names in client certificates; requires `trusted-ca-file`"
            .defaults_to("any").example("app");
        CLIENT_CERT_ALLOWED_HOSTNAME "client-cert-allowed-hostname" text("NAMES")
            "Allowed host names or addresses in client certificates; requires `trusted-ca-file`"
            .defaults_to("any").example("app.example");
        PEER_CERT_FILE "peer-cert-file" text("FILE") "Peer certificate chain (PEM)"
            .defaults_to("issued by the cluster CA").example("/etc/kvorum/peer.crt").per_member().reload(Reload::File);
        PEER_KEY_FILE "peer-key-file" text("FILE") "Private key (PEM) for `peer-cert-file`"
            .example("/etc/kvorum/peer.key").per_member().reload(Reload::File);
        PEER_TRUSTED_CA_FILE "peer-trusted-ca-file" text("FILE")
            "CA certificates (PEM); peers must present a certificate signed by one of them"
            .example("/etc/kvorum/peer-ca.crt").reload(Reload::File);
        PEER_CRL_FILE "peer-crl-file" text("FILE")
            "Peer certificate revocation list (PEM or DER); requires `peer-trusted-ca-file`"
            .example("/etc/kvorum/peers.crl").reload(Reload::File);
        PEER_CERT_ALLOWED_CN "peer-cert-allowed-cn" text("NAMES") "Allowed common names in peer certificates"
            .defaults_to("any").example("kvorum-member");
        PEER_CERT_ALLOWED_HOSTNAME "peer-cert-allowed-hostname" text("NAMES")
            "Allowed host names or addresses in peer certificates"
            .defaults_to("any").example("node1.example");
        INITIAL_CLUSTER "initial-cluster" text("MEMBERS")
            "Initial members as `NAME=URL,...`; used only on the first start"
            .defaults_to("only this member")
            .example("a=https://a.example:2380,b=https://b.example:2380,c=https://c.example:2380").per_member();
        INITIAL_CLUSTER_STATE "initial-cluster-state" choice("STATE", &["new", "existing"])
            "`new` to bootstrap a cluster, or `existing` to join a running one"
            .default("new").per_member();
        AUTO_PROMOTE "auto-promote" boolean() "Promote this learner to a voter once it has caught up"
            .default("false");
    }
    Migration {
        INITIAL_CLUSTER_TOKEN "initial-cluster-token" text("TOKEN")
            "Token from which unique cluster and member IDs are derived at bootstrap"
            .default("etcd-cluster");
        STRICT_RECONFIG_CHECK "strict-reconfig-check" boolean()
            "Reject membership changes that could cause loss of quorum"
            .default("true");
        MAX_LEARNERS "max-learners" integer(1, 64) "Maximum number of learners in the cluster"
            .default("1");
        TAKEOVER_SKIP_CHECKS "takeover-skip-checks" text("CHECKS")
            "Checks to skip before etcd's data directory is converted: `v2-keys`, `certificates`"
            .example("v2-keys").see("[Checks](replace-etcd.md#checks-before-the-conversion)").per_member().hidden();
        HEARTBEAT_INTERVAL "heartbeat-interval" duration(millis(1), seconds(10)) "Interval between leader heartbeats"
            .default("100ms");
        ELECTION_TIMEOUT "election-timeout" duration(millis(10), seconds(50))
            "Time without a heartbeat before a follower starts an election. Unless you set this, the election starts \
             earlier if a majority has lost contact with the leader"
            .default("1000ms");
        PEER_CLIENT_CERT_FILE "peer-client-cert-file" text("FILE")
            "Certificate chain (PEM) for outgoing peer connections"
            .defaults_to("value of `peer-cert-file`").example("/etc/kvorum/peer-client.crt")
            .per_member().reload(Reload::File);
        PEER_CLIENT_KEY_FILE "peer-client-key-file" text("FILE") "Private key (PEM) for `peer-client-cert-file`"
            .example("/etc/kvorum/peer-client.key").per_member().reload(Reload::File);
        PEER_CLIENT_CERT_AUTH "peer-client-cert-auth" boolean()
            "Require peer certificates. Accepted for compatibility with etcd; cannot be disabled"
            .default("true").hidden();
        TLS_MAX_VERSION "tls-max-version" text("VERSION")
            "Maximum TLS version; peers that use the cluster CA require `TLS1.3`"
            .default("TLS1.3");
        CIPHER_SUITES "cipher-suites" text("NAMES") "Allowed TLS 1.2 cipher suites, by IANA name"
            .defaults_to("all ECDHE suites with AEAD").example("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
        AUTH_TOKEN "auth-token" text("TYPE")
            "Auth token type: `simple`. A cluster without the cluster CA can also use \
             `jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m`"
            .default("simple");
        MAX_CONCURRENT_STREAMS "max-concurrent-streams" integer(1, u32::MAX as u64)
            "Maximum concurrent requests and streams per connection"
            .default("4294967295");
        GRPC_KEEPALIVE_MIN_TIME "grpc-keepalive-min-time" duration(millis(1), days(1))
            "Has no effect: clients may ping at any rate"
            .default("5s").hidden();
        GRPC_KEEPALIVE_INTERVAL "grpc-keepalive-interval" duration(millis(1), days(1))
            "Interval between server pings to an idle client"
            .default("2h");
        GRPC_KEEPALIVE_TIMEOUT "grpc-keepalive-timeout" duration(millis(1), days(1))
            "Time to wait for a ping response before closing the connection"
            .default("20s");
    }
}

/// Type of a value, and its placeholder in the help.
type ValueType = (SettingKind, &'static str);

const fn text(placeholder: &'static str) -> ValueType {
    (SettingKind::Text, placeholder)
}

const fn pem() -> ValueType {
    (SettingKind::MultilineText, "PEM")
}

const fn boolean() -> ValueType {
    (SettingKind::Bool, "BOOL")
}

const fn choice(placeholder: &'static str, words: &'static [&'static str]) -> ValueType {
    (SettingKind::Choice(words), placeholder)
}

const fn integer(min: u64, max: u64) -> ValueType {
    (SettingKind::Integer(min, max), "N")
}

const fn whole_seconds(min: u64, max: u64) -> ValueType {
    (SettingKind::Integer(min, max), "SECONDS")
}

const fn bytes(min: u64, max: u64) -> ValueType {
    (SettingKind::Bytes(min, max), "BYTES")
}

const fn duration(min: Duration, max: Duration) -> ValueType {
    (SettingKind::Duration(min, max), "DURATION")
}

const fn long_duration(min: Duration, max: Duration) -> ValueType {
    (SettingKind::LongDuration(min, max), "DURATION")
}

const fn list() -> ValueType {
    (SettingKind::List, "JSON")
}

const fn json() -> ValueType {
    (SettingKind::Json, "JSON")
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const PIB: u64 = 1 << 50;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn days(count: u64) -> Duration {
    seconds(count * 24 * 3600)
}
