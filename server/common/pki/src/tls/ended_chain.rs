//! Passes the certificate chain of a rejected client from the verifier to the listener.
//!
//! rustls keeps no certificate of a failed handshake. The verifier's error cannot carry it either, because the type of that
//! error selects the alert that the client sees.

use std::cell::Cell;

use rustls_pki_types::CertificateDer;

type Chain = Vec<CertificateDer<'static>>;

tokio::task_local! {
    static ENDED_CHAIN: Cell<Option<Chain>>;
}

/// Runs a server's handshake. Also returns the client's chain if that was rejected as revoked or expired.
pub async fn with_ended_chain<F: Future>(handshake: F) -> (F::Output, Option<Chain>) {
    let observed = async {
        let result = handshake.await;
        (result, ENDED_CHAIN.with(Cell::take))
    };
    ENDED_CHAIN.scope(Cell::new(None), observed).await
}

pub(super) fn report(chain: &[CertificateDer<'_>]) {
    let owned = || chain.iter().map(|der| der.clone().into_owned()).collect();
    // Fails if the listener has not asked for it.
    let _ = ENDED_CHAIN.try_with(|slot| slot.set(Some(owned())));
}
