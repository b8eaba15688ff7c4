//! Steps that restore the cluster from its continuous backups, as in the manual's "Restore a cluster".

use kvorum_admin_api::recovery::RecoveryStep;

use crate::text::bytes::shell_word;

/// Name under which the console saves the recovery key. The manual and the examples of the commands use it too.
pub const KEY_FILE: &str = "recovery.key";

/// Returns the steps for hosts with the kvorum package. `source` is the folder or bucket that has this cluster's backups.
pub fn steps(source: &str, is_declared: bool) -> Vec<RecoveryStep> {
    let step = |host: &str, text: &str, commands: &[&str]| RecoveryStep {
        host: host.to_owned(),
        text: text.to_owned(),
        commands: commands.iter().copied().map(str::to_owned).collect(),
    };

    let access = if source.starts_with("s3://") {
        "First put the S3 credentials into `/etc/kvorum/kvorum.env`."
    } else {
        "It must be able to read that directory."
    };
    let restore = format!(
        "sudo kvorum restore --from {} --recovery-key {KEY_FILE} --original-is-gone --replace-files",
        shell_word(source.as_bytes())
    );

    let mut steps = vec![
        step(
            "all remaining hosts",
            "Stop the old cluster. Otherwise it can come back beside the new one.",
            &["sudo systemctl disable --now kvorum"],
        ),
        step(
            "one host that has the recovery key",
            &format!(
                "{access} The command shows what will be lost before it restores. For an earlier state, add `--to` with a time."
            ),
            &[&restore],
        ),
    ];
    steps.push(if is_declared {
        step(
            "each other host",
            "The host joins by itself. The cluster serves clients once a majority has joined.",
            &["sudo kvorum recover set-aside", "sudo systemctl enable --now kvorum"],
        )
    } else {
        step(
            "the restored host, once for each other host",
            "Run the command that this prints on the other host, with `sudo` and `--replace-files`.",
            &["sudo kvorum token create"],
        )
    });
    steps
}
