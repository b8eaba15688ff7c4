//! Signal that ends the listener.

use tokio::sync::watch;

/// Resolves when the listener stops.
#[derive(Clone)]
pub(crate) struct ShutdownSignal(pub(crate) watch::Receiver<bool>);

impl ShutdownSignal {
    /// Creates the signal and the sender that triggers it.
    pub(crate) fn new() -> (watch::Sender<bool>, Self) {
        let (sender, receiver) = watch::channel(false);
        (sender, Self(receiver))
    }

    /// Returns once the listener stops or the sender has been dropped.
    pub(crate) async fn wait(&mut self) {
        // An error means that the sender has been dropped.
        let _ = self.0.wait_for(|stopped| *stopped).await;
    }
}
