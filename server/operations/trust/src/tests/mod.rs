//! Tests of the certificate lifecycle as a whole, on a simulated clock and without a running member.

mod access_model;
mod ten_years;
mod verdicts;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_pki::{CertificateError, ClientClaim, TrustStore};
use kvorum_test_support::TempDir;
use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;

use crate::certificates::verdict::{Holder, Presented, Signature, judge};

/// Judges a client as a listener does.
fn admit(
    chain: &[CertificateDer<'_>],
    ca_state: &CaState,
    trust: &TrustStore,
    now: Timestamp,
) -> Result<Holder, CertificateError> {
    let claim = &ClientClaim::read(chain, trust.domain)?;
    let signature = &Signature::new();
    judge(
        Presented {
            chain,
            claim,
            signature,
        },
        ca_state,
        trust,
        now,
    )
    .accepted()
}

/// Creates a directory in memory if the host offers that to every user, because these tests sync many small files.
fn memory_dir() -> TempDir {
    let tmpfs = Path::new("/dev/shm");
    if fs::metadata(tmpfs).is_ok_and(|metadata| metadata.mode() & 0o002 != 0) {
        TempDir::new_in(tmpfs)
    } else {
        TempDir::new()
    }
}
