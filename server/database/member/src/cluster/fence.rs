//! Fencing: the one response to evidence that this member's files are stale. The member stops serving and voting, keeps
//! its files, and says why.
//!
//! The fence is a file, because the evidence does not last: a leader forgets this member's log position at the next
//! election, and a peer may be unreachable at the next start.

use kvorum_core::start_decision::Declaration;
use kvorum_storage::data_dir::{Marker, PKI};
use kvorum_types::shell_quote;

use crate::options::MemberOptions;

/// Stores the fence, and returns the reason together with the recovery steps. `member` is the name or ID by which the
/// other members know this host.
pub fn set(member: &str, options: &MemberOptions, reason: &str) -> String {
    let dir = &options.data_dir;
    let rejoin = rejoin_steps(member, options);
    let text = if options.declaration() == Declaration::Listed {
        format!("{reason}. This member is fenced")
    } else {
        format!(
            "{reason}. This member is fenced: it must not continue under the same ID. Keep this directory: it may hold \
         the only copy of some writes. If it is a copy, and the original is running or can be put back, use only the original. Otherwise check \
         that the other members have your data, {rejoin}. To keep this member's data as a separate cluster \
         instead, run `kvorum recover force-single --sole-survivor --data-dir {}`",
            shell_quote(&dir.display().to_string())
        )
    };

    persist(options, text)
}

/// Like [`set`], for a member that gives way to a second cluster of its site, which does not list it.
pub fn set_for_other_cluster(options: &MemberOptions, reason: &str) -> String {
    let text = if options.declaration() == Declaration::Listed {
        format!("{reason}. This member is fenced")
    } else {
        format!(
            "{reason}. This member is fenced. Keep this directory: it may hold writes that the other cluster lacks. To \
             join that cluster, run `kvorum token create` on one of its members, and run the printed command here with \
             --replace-files. To continue with this member's data instead, stop that cluster, and run `kvorum recover \
             force-single --sole-survivor --data-dir {}`",
            shell_quote(&options.data_dir.display().to_string())
        )
    };

    persist(options, text)
}

fn persist(options: &MemberOptions, text: String) -> String {
    if let Err(error) = Marker::Fenced.set(&options.data_dir, &text) {
        tracing::error!(%error, "failed to persist the fence");
    }
    text
}

/// Returns the commands that replace a member, for a sentence about the other members.
fn rejoin_steps(member: &str, options: &MemberOptions) -> String {
    if options.data_dir.join(PKI).exists() {
        return join_again(member, options);
    }

    format!(
        "run `kvorum member replace {} --name {} --peer-urls {}` on one of them, move the files out of this directory, and start \
         with --initial-cluster-state existing",
        shell_quote(member),
        shell_quote(&options.name),
        shell_quote(&options.peer_urls.join(","))
    )
}

/// Like [`rejoin_steps`], for a member of a cluster with its own CA that is known by its name or ID.
pub(crate) fn join_again(member: &str, options: &MemberOptions) -> String {
    if options.declared_hosts.is_some() {
        return "add them to the members setting, and start kvorum again, which then joins by itself"
            .to_owned();
    }

    let role = if Marker::Arbiter.is_set(&options.data_dir) {
        " --role arbiter"
    } else {
        ""
    };
    format!(
        "run `kvorum member remove {}` and `kvorum token create{role}` on one of them, and run the printed command \
         here with --replace-files",
        shell_quote(member)
    )
}
