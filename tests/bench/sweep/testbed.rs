//! A server with the data of one size, and the clients through which rows use it.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{self, Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::{s3_server::S3Server, until::within};
use tokio::runtime::Runtime;

use super::{
    console::Console,
    inputs::{Inputs, LAST_KEY, scaled, sections},
    meter::{self, Sample},
};
use crate::{
    client::Client,
    keyspace::KeyNumber,
    load::{call_once, new_runtime, with_timeout},
    server::{Server, ServerBinary, wait_until_idle},
};

/// Number of change files in S3 at the full size.
pub(super) const CHANGE_FILES: u64 = 100;
/// Number of the users, and of the applications, in the configuration file at the full size.
pub(super) const DECLARED: u64 = 2000;
const ROUND_TRIP: Duration = Duration::from_millis(50);
const PUTS_PER_TRANSACTION: usize = 100;
const TRANSACTIONS_IN_FLIGHT: usize = 4;
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const FILE_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// One member of either server with mutual TLS, which holds the inputs.
    Compared,
    /// The default setup of either server: three empty members.
    Cluster,
    /// One member of kvorum with its CA and its console, which holds the inputs.
    Own,
    /// One empty member of kvorum, whose backups in a distant S3 consist of a snapshot and change files.
    ChangeFiles,
    /// One empty member of kvorum, whose configuration file declares many users and applications.
    Declared,
}

impl Setup {
    pub(super) fn is_compared(self) -> bool {
        matches!(self, Self::Compared | Self::Cluster)
    }
}

pub(super) struct Testbed {
    setup: Setup,
    console: Option<Console>,
    s3: Option<S3Server>,
    pub(super) server: Server,
    runtime: Runtime,
    pub(super) inputs: Inputs,
    /// Working directory of the scripts.
    pub(super) dir: PathBuf,
    next_key: KeyNumber,
    /// Dropped last, when no process uses the directory.
    _cleanup: Option<Cleanup>,
}

struct Cleanup(PathBuf);

impl Drop for Cleanup {
    fn drop(&mut self) {
        // This only frees space early. The working directory is removed at the end, with an error if that fails.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Testbed {
    pub(super) fn start(
        setup: Setup,
        binary: &ServerBinary,
        dir: &Path,
        inputs: Inputs,
        keep: bool,
    ) -> Result<Self> {
        let mut binary = binary.clone();
        link_programs(&binary, &dir.join("bin"))?;

        let server = match setup {
            Setup::Compared => Server::start(binary, dir, 1, true)?,
            Setup::Cluster => Server::start_default_setup(binary, dir)?,
            Setup::Own | Setup::ChangeFiles => {
                let allowed = format!("--backup-allowed-paths={}", dir.display());
                binary.extra_flags.push(allowed);
                Server::start_sole_member(binary, dir)?
            }
            Setup::Declared => {
                let file = dir.join("kvorum.toml");
                fs::write(&file, sections(scaled(DECLARED, inputs.keys())))?;
                let config = format!("--config={}", file.display());
                binary.extra_flags.push(config);
                Server::start_sole_member(binary, dir)?
            }
        };
        let mut testbed = Self {
            setup,
            console: None,
            s3: None,
            server,
            runtime: new_runtime()?,
            inputs,
            dir: dir.to_path_buf(),
            next_key: KeyNumber(0),
            _cleanup: (!keep).then(|| Cleanup(dir.to_path_buf())),
        };

        match setup {
            Setup::Compared | Setup::Own => {
                testbed.put_all(&testbed.inputs.puts)?;
                testbed.put_all(&[pb::PutRequest::new(LAST_KEY, "needle")])?;
            }
            Setup::ChangeFiles => testbed.save_change_files()?,
            Setup::Cluster | Setup::Declared => {}
        }
        testbed.settle();
        Ok(testbed)
    }

    /// Waits for background work, so that it does not count toward the next row.
    pub(super) fn settle(&self) {
        wait_until_idle(&self.server.pids(), IDLE_TIMEOUT);
    }

    /// Returns the first of `count` consecutive keys that no row has used.
    pub(super) fn unused_keys(&mut self, count: u64) -> KeyNumber {
        let first = self.next_key;
        self.next_key = first.plus(count);
        first
    }

    /// Returns one client for each member.
    pub(super) fn connect(&self) -> Result<Vec<Client>> {
        let endpoints = self.server.endpoints();
        let clients = endpoints
            .iter()
            .map(|endpoint| self.block_on(Client::connect(endpoint)));
        clients.collect()
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = Result<T>>) -> Result<T> {
        self.runtime.block_on(with_timeout(future))
    }

    pub(super) fn measure(&self, future: impl Future<Output = Result<()>>) -> Result<Sample> {
        meter::measure(&self.server.pids(), || self.block_on(future))
    }

    pub(super) fn put_all(&self, puts: &[pb::PutRequest]) -> Result<()> {
        let clients = self.connect()?;
        self.runtime
            .block_on(put_in_transactions(&clients[0], puts))
    }

    /// Times a Bash script, which finds `kvorum`, or `etcdctl` and `etcdutl`, in its `PATH`. It has these variables:
    ///
    /// - `COUNT` is the row's count, `FOLDER` a small folder of keys, and `NEW` a path that does not exist.
    /// - `CTL` is `etcdctl` or `kvorum ctl`. `CURL` is curl with the flags for the URL `GATEWAY`.
    pub(super) fn shell(&self, text: &str, count: u64) -> Result<Sample> {
        let scratch = Cleanup(self.dir.join("scratch"));
        fs::create_dir_all(&scratch.0)?;

        let mut path = self.dir.join("bin").into_os_string();
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let is_kvorum = self.server.binary.is_kvorum();

        let mut script = meter::script(&self.dir, text);
        crate::own_s3::hide_account(&mut script);
        script
            .env("PATH", path)
            .env("COUNT", count.to_string())
            .env("FOLDER", self.inputs.folder())
            .env("NEW", "scratch/new")
            .env("CTL", if is_kvorum { "kvorum ctl" } else { "etcdctl" })
            .env("GATEWAY", format!("https://{}", self.server.gateway()))
            .env("KVORUM_DATA_DIR", self.server.data_dir())
            .env("ETCDCTL_COMMAND_TIMEOUT", "120s")
            .envs(self.s3.iter().flat_map(S3Server::environment));

        // In the other setups, kvorum's commands use the certificate in the data directory.
        let is_compared = self.setup == Setup::Compared;
        if let Some(certificates) = self.server.certificates().filter(|_| is_compared) {
            let [cert, key, ca] = certificates.flags().map(|(_, path)| path);
            let curl = format!(
                "curl -sS --fail --fail-early --noproxy 127.0.0.1 --cacert {ca} --cert {cert} --key {key}"
            );
            script.envs([
                ("CURL", curl),
                (
                    "ETCDCTL_ENDPOINTS",
                    format!("https://{}", self.server.endpoint().address),
                ),
                ("ETCDCTL_CACERT", ca),
                ("ETCDCTL_CERT", cert),
                ("ETCDCTL_KEY", key),
            ]);
        }

        meter::measure_script(&self.server.pids(), &self.dir, script)
    }

    /// Times a page of the console. The first call starts the browser.
    pub(super) fn open_page(&mut self, path: &str) -> Result<Sample> {
        let console = match &mut self.console {
            Some(console) => console,
            None => {
                self.shell("kvorum admin login-link >link", 0)?;
                let printed = fs::read_to_string(self.dir.join("link"))?;
                let link = printed.lines().next().context("no login link")?;
                self.console.insert(Console::sign_in(link)?)
            }
        };
        console.open(&self.server.pids(), path)
    }

    fn save_change_files(&mut self) -> Result<()> {
        self.s3 = Some(S3Server::start());
        self.shell(
            "kvorum config set backup-s3-endpoint=$AWS_ENDPOINT_URL backup-s3-access-key=$AWS_ACCESS_KEY_ID \
               --from-file backup-s3-secret-key=- <<<$AWS_SECRET_ACCESS_KEY
             kvorum backup setup s3://b/site --recovery-key recovery.key
             kvorum backup now",
            0,
        )?;

        let s3 = self.s3.as_ref().context("no S3 server")?;
        let saved_files = || {
            s3.bucket()
                .objects
                .keys()
                .filter(|name| name.contains("changes"))
                .count()
        };
        for number in 0..scaled(CHANGE_FILES, self.inputs.keys()) {
            let before = saved_files();
            // A member saves its changes every ten seconds, or within one if a compaction waits for them.
            call_once(&self.server.endpoint(), async |client| {
                let put = pb::PutRequest::new(format!("/order/{number}"), "paid");
                let header = client.put(put).await?.header.context("no header")?;
                client.compact(header.revision).await
            })?;
            within(FILE_TIMEOUT, FILE_POLL, || {
                ensure!(saved_files() > before, "no change file was saved");
                Ok(())
            })?;
        }

        s3.bucket().round_trip = ROUND_TRIP;
        Ok(())
    }
}

pub(super) async fn put_in_transactions(client: &Client, puts: &[pb::PutRequest]) -> Result<()> {
    let operation = |put: &pb::PutRequest| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put.clone())),
    };
    let transactions = puts.chunks(PUTS_PER_TRANSACTION).map(|puts| {
        let request = pb::TxnRequest {
            success: puts.iter().map(operation).collect(),
            ..Default::default()
        };
        let mut client = client.clone();
        async move { with_timeout(client.txn(request)).await.map(drop) }
    });
    stream::iter(transactions)
        .buffer_unordered(TRANSACTIONS_IN_FLIGHT)
        .try_collect()
        .await
}

/// Creates a directory with the server's commands under their usual names. etcd's are beside it.
fn link_programs(binary: &ServerBinary, dir: &Path) -> Result<()> {
    fs::create_dir_all(dir)?;
    let program = path::absolute(&binary.program)?;
    if binary.is_kvorum() {
        return Ok(symlink(program, dir.join("kvorum"))?);
    }

    for name in ["etcdctl", "etcdutl"] {
        symlink(program.with_file_name(name), dir.join(name))?;
    }
    Ok(())
}
