//! etcd 3.6's flags and their effect in kvorum. A test checks that the manual's table matches this one.

use kvorum_settings as catalog;

#[derive(Debug)]
pub struct EtcdFlag {
    pub name: &'static str,
    /// Default value as `etcd --help` prints it.
    pub default: &'static str,
    pub(super) format: ValueFormat,
    pub effect: Effect,
}

/// Syntax of an etcd value. All but `Text` are converted to kvorum's syntax.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueFormat {
    Text,
    /// A flag without a value is true.
    Bool,
    /// Integer in Go syntax.
    Number,
    /// URLs, separated by commas.
    Urls,
    /// Number of milliseconds.
    Milliseconds,
    /// Go duration such as `1m30s`; in a file, also a number of nanoseconds.
    Duration,
    /// Size in bytes: 0 means the default, and a negative number means unlimited.
    Quota,
    LogLevel,
    LogFormat,
}

/// How kvorum handles an etcd flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Maps to this kvorum setting.
    Is(&'static str),
    /// Implemented only in etcd mode, as described.
    Own(&'static str),
    /// Silently ignored, because it would make no observable difference.
    NotNeeded(&'static str),
    /// Ignored, with this warning if the value is not the default.
    Ignored(&'static str),
    /// A non-default value is rejected with this advice, unless the member already has data.
    Rejected(&'static str),
}

macro_rules! flags {
    ($($name:literal $default:literal $format:ident $effect:ident($argument:expr);)*) => {
        &[$(EtcdFlag {
            name: $name,
            default: $default,
            format: ValueFormat::$format,
            effect: Effect::$effect($argument),
        }),*]
    };
}

/// All settings, in the order of `etcd --help`.
pub const FLAGS: &[EtcdFlag] = flags! {
    "name" "default" Text Is(catalog::NAME);
    "data-dir" "${name}.etcd" Text Is(catalog::DATA_DIR);
    "wal-dir" "" Text Own("read when taking over etcd's data; kvorum's Raft log is in the data directory, so mount a faster disk there");
    "snapshot-count" "10000" Text NotNeeded(LOG_FILES);
    "heartbeat-interval" "100" Milliseconds Is(catalog::HEARTBEAT_INTERVAL);
    "election-timeout" "1000" Milliseconds Is(catalog::ELECTION_TIMEOUT);
    "initial-election-tick-advance" "true" Bool NotNeeded("a new cluster elects a leader immediately");
    "listen-peer-urls" "http://localhost:2380" Urls Is(catalog::LISTEN_PEER_URLS);
    "listen-client-urls" "http://localhost:2379" Urls Is(catalog::LISTEN_CLIENT_URLS);
    "listen-client-http-urls" "" Urls Own("additional client URLs; like the others, they serve gRPC and HTTP");
    "max-snapshots" "5" Text NotNeeded(LOG_FILES);
    "max-wals" "5" Text NotNeeded(LOG_FILES);
    "memory-mlock" "false" Bool Ignored("memory is not locked; disable swap on this host");
    "quota-backend-bytes" "0" Quota Is(catalog::QUOTA_BACKEND_BYTES);
    "backend-bbolt-freelist-type" "map" Text NotNeeded(STORE);
    "backend-batch-interval" "" Text NotNeeded(STORE);
    "backend-batch-limit" "0" Text NotNeeded(STORE);
    "max-txn-ops" "128" Number Is(catalog::MAX_TXN_OPS);
    "max-request-bytes" "1572864" Number Is(catalog::MAX_REQUEST_BYTES);
    "max-concurrent-streams" "math.MaxUint32" Number Is(catalog::MAX_CONCURRENT_STREAMS);
    "grpc-keepalive-min-time" "5s" Text NotNeeded("clients may ping at any rate");
    "grpc-keepalive-interval" "2h" Duration Is(catalog::GRPC_KEEPALIVE_INTERVAL);
    "grpc-keepalive-timeout" "20s" Duration Is(catalog::GRPC_KEEPALIVE_TIMEOUT);
    "socket-reuse-port" "false" Bool Ignored("ports cannot be shared between processes");
    "socket-reuse-address" "false" Bool NotNeeded("SO_REUSEADDR is always set");
    "enable-grpc-gateway" "true" Bool Is(catalog::ENABLE_GRPC_GATEWAY);
    "raft-read-timeout" "5s" Text NotNeeded(PEER_TIMEOUT);
    "raft-write-timeout" "5s" Text NotNeeded(PEER_TIMEOUT);
    "feature-gates" "" Text NotNeeded("etcd's gate names are accepted; corruption checks and lease checkpoints are \
        always on");
    "initial-advertise-peer-urls" "http://localhost:2380" Urls Is(catalog::INITIAL_ADVERTISE_PEER_URLS);
    "initial-cluster" "default=http://localhost:2380" Text Is(catalog::INITIAL_CLUSTER);
    "initial-cluster-state" "new" Text Is(catalog::INITIAL_CLUSTER_STATE);
    "initial-cluster-token" "etcd-cluster" Text Is(catalog::INITIAL_CLUSTER_TOKEN);
    "advertise-client-urls" "http://localhost:2379" Urls Is(catalog::ADVERTISE_CLIENT_URLS);
    "discovery" "" Text Rejected(DISCOVERY);
    "discovery-token" "" Text Rejected(DISCOVERY);
    "discovery-endpoints" "" Text Rejected(DISCOVERY);
    "discovery-dial-timeout" "2s" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-request-timeout" "5s" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-keepalive-time" "2s" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-keepalive-timeout" "6s" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-insecure-transport" "true" Bool NotNeeded(ONLY_DISCOVERY);
    "discovery-insecure-skip-tls-verify" "false" Bool NotNeeded(ONLY_DISCOVERY);
    "discovery-cert" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-key" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-cacert" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-user" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-password" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-fallback" "exit" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-proxy" "" Text NotNeeded(ONLY_DISCOVERY);
    "discovery-srv" "" Text Rejected(DISCOVERY);
    "discovery-srv-name" "" Text Rejected(DISCOVERY);
    "strict-reconfig-check" "true" Bool Is(catalog::STRICT_RECONFIG_CHECK);
    "pre-vote" "true" Bool Ignored("pre-vote is always enabled");
    "auto-compaction-retention" "0" Text Is(catalog::AUTO_COMPACTION_RETENTION);
    "auto-compaction-mode" "periodic" Text Is(catalog::AUTO_COMPACTION_MODE);
    "v2-deprecation" "write-only" Text NotNeeded("there is no v2 store");
    "cert-file" "" Text Is(catalog::CERT_FILE);
    "key-file" "" Text Is(catalog::KEY_FILE);
    "client-cert-auth" "false" Bool Is(catalog::CLIENT_CERT_AUTH);
    "client-cert-file" "" Text NotNeeded("the JSON gateway is in the same process");
    "client-key-file" "" Text NotNeeded("the JSON gateway is in the same process");
    "client-crl-file" "" Text Is(catalog::CLIENT_CRL_FILE);
    // etcd supports this only in its configuration file.
    "client-cert-allowed-cn" "" Text Is(catalog::CLIENT_CERT_ALLOWED_CN);
    "client-cert-allowed-hostname" "" Text Is(catalog::CLIENT_CERT_ALLOWED_HOSTNAME);
    "trusted-ca-file" "" Text Is(catalog::TRUSTED_CA_FILE);
    "auto-tls" "false" Bool Own("a self-signed certificate for clients, in `fixtures/client`");
    "peer-cert-file" "" Text Is(catalog::PEER_CERT_FILE);
    "peer-key-file" "" Text Is(catalog::PEER_KEY_FILE);
    "peer-client-cert-auth" "false" Bool Own("verifies peer client certificates; implied by peer-trusted-ca-file");
    "peer-client-cert-file" "" Text Is(catalog::PEER_CLIENT_CERT_FILE);
    "peer-client-key-file" "" Text Is(catalog::PEER_CLIENT_KEY_FILE);
    "peer-trusted-ca-file" "" Text Is(catalog::PEER_TRUSTED_CA_FILE);
    "peer-cert-allowed-cn" "" Text Is(catalog::PEER_CERT_ALLOWED_CN);
    "peer-cert-allowed-hostname" "" Text Is(catalog::PEER_CERT_ALLOWED_HOSTNAME);
    "peer-auto-tls" "false" Bool Own("a self-signed certificate for peers, in `fixtures/peer`; encrypts but does not authenticate");
    "self-signed-cert-validity" "1" Text NotNeeded("self-signed certificates do not expire");
    "peer-crl-file" "" Text Is(catalog::PEER_CRL_FILE);
    "cipher-suites" "" Text Is(catalog::CIPHER_SUITES);
    "cors" "*" Text Is(catalog::CORS);
    "host-whitelist" "*" Text Is(catalog::HOST_WHITELIST);
    "tls-min-version" "TLS1.2" Text Is(catalog::TLS_MIN_VERSION);
    "tls-max-version" "" Text Is(catalog::TLS_MAX_VERSION);
    "auth-token" "simple" Text Is(catalog::AUTH_TOKEN);
    "bcrypt-cost" "10" Number Is(catalog::BCRYPT_COST);
    "auth-token-ttl" "300" Number Is(catalog::AUTH_TOKEN_TTL);
    "enable-pprof" "false" Bool Ignored("profiling is not supported; see /metrics");
    "metrics" "basic" Text Is(catalog::METRICS);
    "listen-metrics-urls" "" Urls Is(catalog::LISTEN_METRICS_URLS);
    "logger" "zap" Text NotNeeded("log lines use zap's field names");
    "log-outputs" "default" Text Ignored("logs go to standard error; redirect that instead");
    "log-level" "info" LogLevel Is(catalog::LOG_LEVEL);
    "log-format" "json" LogFormat Is(catalog::LOG_FORMAT);
    "enable-log-rotation" "false" Bool Ignored("logs go to standard error; rotate them externally");
    "log-rotation-config-json" "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}"
        Text NotNeeded("only for enable-log-rotation");
    "warning-unary-request-duration" "300ms" Text NotNeeded("the console lists the slowest requests");
    "enable-distributed-tracing" "false" Bool Is(catalog::TRACING_ENDPOINT);
    "distributed-tracing-address" "localhost:4317" Text Is(catalog::TRACING_ENDPOINT);
    "distributed-tracing-service-name" "etcd" Text Ignored("the service name is always `kvorum`");
    "distributed-tracing-instance-id" "" Text NotNeeded("the instance ID is the member name");
    "distributed-tracing-sampling-rate" "0" Number Is(catalog::TRACING_SAMPLES_PER_MILLION);
    "experimental-initial-corrupt-check" "false" Bool NotNeeded(CHECKS);
    "corrupt-check-time" "0s" Text NotNeeded(CHECKS);
    "experimental-compact-hash-check-enabled" "false" Bool NotNeeded(CHECKS);
    "compact-hash-check-time" "1m" Text NotNeeded(CHECKS);
    "experimental-enable-lease-checkpoint" "false" Bool NotNeeded(LEASES);
    "experimental-enable-lease-checkpoint-persist" "false" Bool NotNeeded(LEASES);
    "compaction-batch-limit" "1000" Text NotNeeded(STORE);
    "compaction-sleep-interval" "" Text NotNeeded(STORE);
    "peer-skip-client-san-verification" "false" Bool NotNeeded("peer source addresses are not checked against certificates");
    "watch-progress-notify-interval" "10m" Duration Is(catalog::WATCH_PROGRESS_NOTIFY_INTERVAL);
    "warning-apply-duration" "100ms" Text NotNeeded("the console lists the slowest requests");
    "experimental-txn-mode-write-with-shared-buffer" "true" Bool NotNeeded(STORE);
    "bootstrap-defrag-threshold-megabytes" "" Text NotNeeded("free space is reused");
    "max-learners" "1" Number Is(catalog::MAX_LEARNERS);
    "downgrade-check-time" "" Text NotNeeded("there is no earlier version");
    "snapshot-catchup-entries" "" Text NotNeeded(LOG_FILES);
    "experimental-stop-grpc-service-on-defrag" "false" Bool NotNeeded("defragmentation does not block requests");
    "force-new-cluster" "false" Bool Own("removes all other members and keeps all log entries");
    "unsafe-no-fsync" "false" Bool Ignored("every write is synced before it is acknowledged");
};

/// Settings that 3.6 also accepts with the prefix `experimental-`.
const EXPERIMENTAL: [&str; 18] = [
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "max-learners",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Flags of old versions, which etcd accepts without effect.
pub(super) const OBSOLETE: [&str; 13] = [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
];

/// Names in `feature-gates`.
pub(super) const FEATURE_GATES: [&str; 11] = [
    "AllAlpha",
    "AllBeta",
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "PriorityRequest",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

const LOG_FILES: &str = "log segments are removed once no member needs them";
const STORE: &str = "not applicable to kvorum's storage engine";
const PEER_TIMEOUT: &str = "derived from the election timeout";
const DISCOVERY: &str =
    "list all members in initial-cluster, or use `kvorum init` and `kvorum join`";
const ONLY_DISCOVERY: &str = "only for discovery";
const CHECKS: &str = "corruption checks are always on";
const LEASES: &str = "lease checkpoints are always on";

/// Looks up a flag by its name or its former `experimental-` name.
pub(super) fn find(name: &str) -> Option<&'static EtcdFlag> {
    let stable = name
        .strip_prefix("experimental-")
        .filter(|stable| EXPERIMENTAL.contains(stable));
    let name = stable.unwrap_or(name);
    FLAGS.iter().find(|flag| flag.name == name)
}
