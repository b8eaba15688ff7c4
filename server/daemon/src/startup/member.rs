//! Opens the member's files, and starts its replica.

use kvorum_member::{Member, MemberOptions};
use kvorum_peer::Peers;
use kvorum_trust::replacement;
use tracing::info;

use super::{failure, transport};
use crate::config::HostSettings;
use crate::error_chain::error_chain;
use crate::exit::{ProcessExit, system_error};
use crate::host::memory_limits::{self, MemoryLimits};
use crate::host::{allocator, process, systemd};
use crate::listeners::AdvertisedUrls;

/// Opens the files of the member, and starts it.
pub(super) fn start(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    peers: Peers,
) -> Result<Member, ProcessExit> {
    let recovering = systemd::extend_start();
    let memory_limit_bytes = settings
        .limits
        .memory_limit_bytes
        .unwrap_or_else(memory_limits::limit_bytes);

    allocator::configure_for_start();
    let member = replacement::start_member(options(settings, urls, memory_limit_bytes), peers)
        .map_err(|error| failure::not_started(&error, settings))?;
    allocator::configure(memory_limit_bytes);
    drop(recovering);
    process::opened(&settings.data_dir);

    if let Some(etcd) = &settings.etcd {
        let written = etcd.dir.write_placeholders();
        written
            .map_err(|error| system_error("write etcd placeholder files", &error_chain(&error)))?;
    }
    Ok(member)
}

fn options(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    memory_limit_bytes: u64,
) -> MemberOptions {
    let advertised = match settings.advertise_client_urls.as_slice() {
        [] => urls.clients.clone(),
        urls => urls.to_vec(),
    };
    let budgets = MemoryLimits::new(memory_limit_bytes, settings.io_threads);
    info!(
        memory_limit_bytes,
        pool_bytes = budgets.pool_bytes,
        io_threads = budgets.io_threads,
        "memory budgets configured"
    );

    let defaults = MemberOptions::default();
    let peer_urls = transport::identifying_urls(settings, urls);
    MemberOptions {
        data_dir: settings.data_dir.clone(),
        name: settings.name.clone(),
        peer_urls,
        client_urls: advertised,
        cluster_token: settings.cluster.token.clone(),
        initial_cluster: settings.cluster.initial.clone(),
        cluster_state: settings.cluster.state,
        declared_hosts: settings.declared_hosts().cloned(),
        strict_reconfig_check: settings.cluster.strict,
        learners_max: settings.cluster.learners_max,
        auto_promote: settings.cluster.auto_promote,
        feature_level_limit: settings.feature_level_limit,
        quota_backend_bytes: settings.limits.quota_backend_bytes.cast_signed(),
        may_move: settings.peers.is_announced,
        compaction: settings.auto_compaction,
        is_retention_strict: settings.etcd.is_some(),
        max_txn_ops: settings.limits.max_txn_ops,
        max_request_bytes: settings.limits.max_request_bytes,
        heartbeat_interval: settings.timing.heartbeat_interval,
        election_timeout: settings.timing.election_timeout,
        silence_min: settings.timing.silence_min,
        watch_progress_interval: settings.timing.watch_progress_notify_interval,
        pool_bytes: budgets.pool_bytes,
        read_cache_bytes_max: memory_limits::read_cache_bytes_max(memory_limit_bytes),
        // An arbiter serves no reads.
        recent_bytes: if settings.is_arbiter {
            1 << 20
        } else {
            budgets.recent_bytes
        },
        page_cache_bytes: if settings.is_arbiter {
            1 << 20
        } else {
            budgets.page_cache_bytes
        },
        buffer_bytes: budgets.buffer_bytes,
        io_threads: budgets.io_threads,
        unflushed_bytes_max: budgets.unflushed_bytes_max,
        index_bytes_max: budgets.index_bytes_max,
        has_shares: settings.etcd.is_none(),
        index_bytes_fatal: memory_limits::index_bytes_fatal(memory_limit_bytes),
        auth: settings.auth.clone(),
        local_settings: settings.local_settings(None),
        ..defaults
    }
}
