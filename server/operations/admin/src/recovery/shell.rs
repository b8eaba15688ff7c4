//! Shell commands that manage one member, depending on how it was started.

use kvorum_types::shell_quote;

use crate::process::host::{Launch, Supervisor};

/// Builds the commands for a member's host. They all run in a POSIX shell.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostShell<'a>(pub(super) &'a Launch);

/// Quotes and joins the words of a command.
pub(super) fn join(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| shell_quote(word)).collect();
    words.join(" ")
}

impl HostShell<'_> {
    /// Returns `true` if the commands use `sudo`; otherwise they run as the member's user.
    const fn uses_sudo(self) -> bool {
        matches!(
            self.0.supervisor,
            Supervisor::Systemd {
                is_user_unit: false,
                ..
            }
        )
    }

    /// Describes where the commands for the member `name` run.
    pub(super) fn location(self, name: &str) -> String {
        if self.uses_sudo() {
            name.to_owned()
        } else {
            format!("{name}, as user {}", self.0.user)
        }
    }

    pub(super) fn data_dir(self) -> String {
        shell_quote(&self.0.data_dir)
    }

    /// Returns a kvorum command that runs as the member's user. `variables` are passed through `sudo`.
    fn kvorum_with(self, variables: &[&str], args: &str) -> String {
        let command = format!("{} {args}", shell_quote(&self.0.program));
        if !self.uses_sudo() {
            return command;
        }

        let user = match self.0.user.parse::<u32>() {
            Ok(uid) => shell_quote(&format!("#{uid}")),
            Err(_) => shell_quote(&self.0.user),
        };
        match variables {
            [] => format!("sudo -u {user} {command}"),
            _ => format!(
                "sudo --preserve-env={} -u {user} {command}",
                variables.join(",")
            ),
        }
    }

    pub(super) fn kvorum(self, args: &str) -> String {
        self.kvorum_with(&[], args)
    }

    fn systemctl(self, verb: &str, unit: &str) -> String {
        if self.uses_sudo() {
            format!("sudo systemctl {verb} {}", shell_quote(unit))
        } else {
            format!("systemctl --user {verb} {}", shell_quote(unit))
        }
    }

    /// Returns the instruction and the commands that stop the member.
    pub(super) fn stop(self) -> (&'static str, Vec<String>) {
        match &self.0.supervisor {
            Supervisor::Systemd { unit, .. } => {
                ("Stop the member.", vec![self.systemctl("stop", unit)])
            }
            Supervisor::Shell { pid, .. } => (
                "Stop the member. If a supervisor would restart it, stop and start it there instead.",
                vec![format!(
                    "kill {pid} && while kill -0 {pid} 2>/dev/null; do sleep 1; done"
                )],
            ),
            Supervisor::Container => (
                "Stop the member's container. Until it runs again, run this host's commands in a temporary container \
                 with the same image and volumes.",
                Vec::new(),
            ),
        }
    }

    /// Returns the instruction and the commands that start the member.
    pub(super) fn start(self) -> (&'static str, Vec<String>) {
        match &self.0.supervisor {
            Supervisor::Systemd { unit, .. } => {
                ("Start the member.", vec![self.systemctl("start", unit)])
            }
            Supervisor::Shell { log_file, .. } => {
                let start = format!(
                    "nohup {} >> {} 2>&1 &",
                    join(&self.0.start_command),
                    shell_quote(log_file)
                );
                ("Start the member.", vec![self.change_dir(), start])
            }
            Supervisor::Container => ("Start the member's container.", Vec::new()),
        }
    }

    /// Returns the command that enters the member's working directory, to which its settings may be relative.
    fn change_dir(self) -> String {
        format!("cd {}", shell_quote(&self.0.working_dir))
    }

    /// Returns the commands that run kvorum with the member's settings, which `args` must include.
    pub(super) fn with_settings(self, variables: &[&str], args: &str) -> Vec<String> {
        let command = self.kvorum_with(variables, args);
        if self.uses_sudo() {
            vec![command]
        } else {
            vec![self.change_dir(), command]
        }
    }

    /// Returns the flags with the member's settings, or `None` if they cannot be passed to a command: in etcd mode, or
    /// in a container.
    pub(super) fn setting_flags(self) -> Option<String> {
        let flags = self.0.setting_flags.as_ref()?;
        (self.0.supervisor != Supervisor::Container).then(|| join(flags))
    }
}
