//! The edge load on a member that has run it for a long time: its history is full, and it is backed up every day.
//!
//! The run is too short to contain an hourly compaction or a daily backup. Each is therefore measured once, before the load,
//! and counted as often as a day has it.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_core::Revision;
use kvorum_etcd_files::bbolt::{EtcdSnapshotWriter, Sha256Hasher, SnapshotTables};
use kvorum_proto::{kvorumpb::ChangeStamp, mvccpb::KeyValue};
use kvorum_storage::{Disk as _, OpenMode, RealDisk};
use kvorum_test_support::Rng;
use kvorum_tests::until::within;
use prost::Message as _;

use super::{
    Trial,
    disk::ServerOnDisks,
    memory_limit::download_snapshot,
    results::{Goal, Metric},
    steady::{self, INITIAL_VALUE_BYTES, Pattern, Writer},
};
use crate::{
    client::Client,
    keyspace::{KeyNumber, Values},
    load::{call_once, new_runtime, with_timeout},
    process_stats::{Usage, disk_mib},
    request,
    server::{Server, wait_until_idle},
};

pub(super) const METRICS: &[Metric] = &[
    Metric(
        "Edge load: written to the block device, GB/day",
        Goal::RatioAtMost(0.25),
    ),
    Metric("Edge load: anonymous memory at the middle, MiB", Goal::None),
    Metric(
        "Edge load: anonymous memory at the end, MiB",
        Goal::AtMost(64.0),
    ),
    Metric(
        "Edge load: anonymous memory, end / middle",
        Goal::AtMost(1.1),
    ),
    Metric("Edge load: data directory, MiB", Goal::AtMost(200.0)),
    Metric(
        "Edge load: CPU time of a start after `kill -9`, s",
        Goal::AtMost(1.0),
    ),
    Metric("Edge load: added to the backup target, GB/day", Goal::None),
];

const WRITER: Writer = Writer {
    keys: 30,
    puts_per_second: 7.0,
    value_bytes: 700,
    lease_ttl: None,
};
const LOAD: Pattern = Pattern {
    members: 1,
    initial_keys: 2000,
    writers: &[WRITER],
    client_compacts: false,
};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const PUTS_PER_HOUR: u64 = 7 * 3600;
/// Hours of history before a compaction. kvorum's leaves about three, so both servers remove about one.
const KVORUM_HOURS: u64 = 4;
const ETCD_HOURS: u64 = 2;
/// What etcd's documentation advises.
const ETCD_RETENTION: &str = "--auto-compaction-retention=1h";

const PUTS_IN_FLIGHT: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let is_kvorum = trial.binary.is_kvorum();
    fs::create_dir_all(backup_target(trial))?;
    let mut member = if is_kvorum {
        start_kvorum(trial)?
    } else {
        start_etcd(trial)?
    };
    let target_bytes = || disk_mib(&backup_target(trial)).map(|mib| mib * f64::from(1 << 20));

    // The first backup also flushes what the compaction has left in memory.
    let start = member.written_bytes()?;
    compact_one_hour(&member.server)?;
    back_up(&member.server)?;
    let (compacted, target_start) = (member.written_bytes()?, target_bytes()?);
    back_up(&member.server)?;
    let (backup_bytes, target_backed_up) = (member.written_bytes()? - compacted, target_bytes()?);
    let compaction_bytes = (compacted - start).saturating_sub(backup_bytes);

    let observed = steady::observe(trial, &LOAD, &mut member)?;
    let daily_bytes = observed.bytes_per_second * DAY.as_secs_f64()
        + compaction_bytes as f64 * DAY.div_duration_f64(HOUR)
        + backup_bytes as f64;
    let runs_per_day = DAY.div_duration_f64(trial.warm_up() + trial.duration());
    let daily_target_bytes =
        (target_backed_up - target_start) + (target_bytes()? - target_backed_up) * runs_per_day;

    let data_dir_mib = disk_mib(&member.server.data_dir())?;
    member.server.kill_and_restart()?;
    let start_cpu_s = Usage::of(member.server.first_pid())?.cpu_us / 1e6;

    let mut values = vec![
        daily_bytes / 1e9,
        observed.middle_mib,
        observed.end_mib,
        observed.end_mib / observed.middle_mib,
        data_dir_mib,
        start_cpu_s,
    ];
    // etcd's daily snapshot restores one point, and kvorum's backups every one, so their sizes are not compared.
    values.extend(is_kvorum.then_some(daily_target_bytes / 1e9));
    Ok(values)
}

/// Returns the directory for the backups, which is not on the measured disk.
fn backup_target(trial: &Trial) -> PathBuf {
    trial.dir.join("backups")
}

/// Returns the keys and the value sizes of the initial keys, and of the given hours of the load.
fn history(hours: u64) -> impl Iterator<Item = (KeyNumber, usize)> {
    let initial = (0..LOAD.initial_keys).map(|key| (KeyNumber(key), INITIAL_VALUE_BYTES));
    let puts =
        (0..hours * PUTS_PER_HOUR).map(|put| (KeyNumber(put % WRITER.keys), WRITER.value_bytes));
    initial.chain(puts)
}

fn start_etcd(trial: &Trial) -> Result<ServerOnDisks> {
    let mut binary = trial.binary.clone();
    binary.has_default_quota = true;
    binary.extra_flags.push(ETCD_RETENTION.to_owned());
    let member =
        ServerOnDisks::start_with(trial, 1, || Server::start(binary, trial.dir, 1, false))?;

    let mut random = Rng::with_seed(trial.args.seed);
    let values = Values::new(INITIAL_VALUE_BYTES, &mut random);
    new_runtime()?.block_on(async {
        let mut client = Client::connect(&member.server.endpoint()).await?;
        let puts = history(ETCD_HOURS).map(|(key, value_bytes)| {
            let request = request::put(key, values.pick(&mut random).slice(..value_bytes));
            let mut client = client.clone();
            async move { with_timeout(client.put(request)).await.map(drop) }
        });
        let puts = stream::iter(puts).buffer_unordered(PUTS_IN_FLIGHT);
        puts.try_collect::<()>().await?;

        // This removes nothing, but commits the puts.
        with_timeout(client.compact(2)).await
    })?;
    Ok(member)
}

/// kvorum keeps the last hour, so its history is restored from a file, with the times that it would have.
fn start_kvorum(trial: &Trial) -> Result<ServerOnDisks> {
    let snapshot = write_snapshot(trial.dir, trial.args.seed)?;

    let path_flag = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
    let recovery_key = path_flag("recovery-key", &trial.dir.join("recovery.key"));
    let backup_key = path_flag("backup-key-file", &trial.dir.join("backup.key"));
    let mut binary = trial.binary.clone();
    binary.run(&["backup", "setup", &recovery_key, &backup_key])?;

    binary.has_default_quota = true;
    let target = path_flag("backup-target", &std::path::absolute(backup_target(trial))?);
    binary.extra_flags.extend([backup_key, target]);
    let member = ServerOnDisks::start_with(trial, 1, || {
        Server::start_restored(binary, trial.dir, &snapshot)
    })?;

    within(TIMEOUT, POLL, || back_up(&member.server))?;
    Ok(member)
}

/// Writes a snapshot whose history ends now, and returns its path.
fn write_snapshot(dir: &Path, seed: u64) -> Result<PathBuf> {
    const NAME: &str = "history.db";
    let path = dir.join(NAME);
    let file = RealDisk::new(dir).open(NAME, OpenMode::New)?;
    let mut writer = EtcdSnapshotWriter::new(file, path.clone());

    let mut random = Rng::with_seed(seed);
    let values = Values::new(INITIAL_VALUE_BYTES, &mut random);
    let mut versions = vec![0; usize::try_from(LOAD.initial_keys)?];
    let mut revision = 1;
    let last_revision = revision + i64::try_from(history(KVORUM_HOURS).count())?;
    let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
    writer.records(|records| {
        history(KVORUM_HOURS).try_for_each(|(key, value_bytes)| {
            let version = &mut versions[key.0 as usize];
            *version += 1;
            revision += 1;

            let pair = KeyValue {
                key: key.key().to_vec().into(),
                create_revision: key.0.cast_signed() + 2,
                mod_revision: revision,
                version: *version,
                value: values.pick(&mut random).slice(..value_bytes),
                lease: 0,
            };
            records.record(Revision::first_of(revision), false, &pair.encode_to_vec())?;

            let age_ms = (last_revision - revision) * 3_600_000 / PUTS_PER_HOUR.cast_signed();
            let stamp = ChangeStamp {
                unix_ms: now_ms - age_ms,
                ..ChangeStamp::default()
            };
            records.stamp(revision, &stamp.encode_to_vec())
        })
    })?;

    writer.leases(&[])?;
    writer.finish(&SnapshotTables::default())?;

    let mut digest = Sha256Hasher::default();
    digest.update(&fs::read(&path)?);
    let mut file = fs::File::options().append(true).open(&path)?;
    file.write_all(&digest.finish())?;
    Ok(path)
}

/// Compacts etcd as its retention would. kvorum does that by itself, half a minute after its start.
fn compact_one_hour(server: &Server) -> Result<()> {
    let endpoint = server.endpoint();
    if server.binary.is_kvorum() {
        let size = || call_once(&endpoint, async |client| Ok(client.status().await?.db_size));
        let before = size()?;
        within(TIMEOUT, POLL, || {
            ensure!(size()? < before / 8 * 7, "the history was not compacted");
            Ok(())
        })?;
    } else {
        let revision = (LOAD.initial_keys + PUTS_PER_HOUR).cast_signed();
        call_once(&endpoint, async |client| client.compact(revision).await)?;
    }

    ensure!(
        wait_until_idle(&server.pids(), TIMEOUT),
        "the server stays busy"
    );
    Ok(())
}

/// Takes a snapshot, after a put that gives it a revision of its own.
fn back_up(server: &Server) -> Result<()> {
    let endpoint = server.endpoint();
    let put = request::put(KeyNumber(0), vec![0; WRITER.value_bytes].into());
    call_once(&endpoint, async |client| client.put(put).await)?;

    if server.binary.is_kvorum() {
        let data_dir = format!("--data-dir={}", server.data_dir().display());
        server.binary.run(&["backup", "now", &data_dir])
    } else {
        call_once(&endpoint, download_snapshot)
    }
}
