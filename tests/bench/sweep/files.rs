//! Files to import, and the file exporter.

use std::{collections::BTreeMap, fs, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use kvorum_tests::{process::Process, until::within};

use super::{
    inputs,
    meter::{self, Sample},
    testbed::Testbed,
};
use crate::process_stats::{Memory, Pid, cpu_us};

/// Makes a file of 200,000 keys about 38 MB.
const FIELDS_MAX: u32 = 9;
const EXPORT_TIMEOUT: Duration = Duration::from_secs(60);
const EXPORT_POLL: Duration = Duration::from_millis(1);

/// Writes `first.json` and `second.json`, which have the same keys with different values.
pub(super) fn write_maps(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let mut random = Rng::with_seed(testbed.inputs.seed);
    let keys = inputs::keys("/import/", count, &mut random);

    for name in ["first.json", "second.json"] {
        let pairs = keys
            .iter()
            .map(|key| (key, inputs::value(FIELDS_MAX, &mut random)));
        fs::write(
            testbed.dir.join(name),
            serde_json::to_vec(&BTreeMap::from_iter(pairs))?,
        )?;
    }
    Ok(Sample::default())
}

/// Writes the directory `tree`.
pub(super) fn write_tree(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let mut random = Rng::with_seed(testbed.inputs.seed);
    for key in inputs::keys("tree/", count, &mut random) {
        let path = testbed.dir.join(key);
        fs::create_dir_all(path.parent().context("no folder")?)?;
        fs::write(path, inputs::value(FIELDS_MAX, &mut random))?;
    }
    Ok(Sample::default())
}

/// Times a put until a running exporter has replaced its file, with or without a check before that.
pub(super) fn follow<const CHECKS: bool>(testbed: &mut Testbed, count: u64) -> Result<Sample> {
    let folder = format!("files-{}", testbed.unused_keys(1).0);
    let mut random = Rng::with_seed(testbed.inputs.seed);
    let keys = inputs::keys(&format!("/{folder}/"), count - 1, &mut random);
    let puts = keys
        .iter()
        .map(|key| pb::PutRequest::new(key, inputs::value(FIELDS_MAX, &mut random)));
    testbed.put_all(&Vec::from_iter(puts))?;

    let mut client = testbed.connect()?.remove(0);
    let mut put = |value: &str| {
        let request = pb::PutRequest::new(format!("/{folder}/marker"), value);
        testbed.block_on(client.put(request))
    };
    let out_dir = testbed.dir.join(&folder);
    let wait_for = |value: &str| {
        within(EXPORT_TIMEOUT, EXPORT_POLL, || {
            ensure!(
                fs::read_to_string(out_dir.join("marker"))? == value,
                "the file is outdated"
            );
            Ok(())
        })
    };

    put("old")?;
    let mut command = Command::new(&testbed.server.binary.program);
    command.args(["keys", "export", &format!("/{folder}/"), "--follow"]);
    command.arg("--out-dir").arg(&out_dir);
    command.arg("--data-dir").arg(testbed.server.data_dir());
    if CHECKS {
        command.args(["--check", r#"test -s "$KVORUM_DIR/marker""#]);
    }
    let exporter = Process::spawn(command, "exporter");
    wait_for("old").with_context(|| exporter.log())?;
    testbed.settle();

    let pid = Pid(exporter.pid());
    let cpu_before = cpu_us(pid)?;
    let mut sample = meter::measure(&testbed.server.pids(), || {
        put("new")?;
        wait_for("new")
    })?;
    sample.cpu_ms += (cpu_us(pid)? - cpu_before) / 1e3;
    sample.command_mib = Some(Memory::of(pid)?.resident_mib);
    Ok(sample)
}
