//! The Go client under a steady load.

use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A client process that runs until its stdin is closed.
pub(crate) struct BackgroundClient(Child);

impl BackgroundClient {
    /// `certificates` is a directory with the files of the user `app`.
    pub(crate) fn start(program: &Path, endpoints: &str, certificates: Option<&Path>) -> Self {
        let mut command = Command::new(program);
        command.envs(certificates.map(|dir| ("CERTIFICATES", dir)));
        command.args(["steady", endpoints]);
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(pipes.spawn().expect("the client starts"))
    }

    /// Ends the process and returns its output.
    pub(crate) fn end(mut self) -> String {
        drop(self.0.stdin.take());
        let mut printed = String::new();
        let mut stdout = self.0.stdout.take().expect("piped");
        stdout
            .read_to_string(&mut printed)
            .expect("the output is UTF-8");
        self.0.wait().expect("the child can be reaped");
        printed
    }
}

impl Drop for BackgroundClient {
    fn drop(&mut self) {
        // The process has already exited unless the test failed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
