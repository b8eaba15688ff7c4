//! Crashes and corruption. The process tests exchange files with a real etcd.

use super::*;

fn entry(index: u64, term: u64) -> WalEntry {
    WalEntry {
        index,
        term,
        is_conf_change: false,
        data: vec![7; 700].into(),
    }
}

fn wal(entries: Vec<WalEntry>) -> EtcdWal {
    EtcdWal {
        member_id: MemberId(1),
        cluster_id: ClusterId(2),
        hard_state: HardState {
            term: 3,
            vote: 1,
            commit: 4,
        },
        snapshot: WalSnapshot {
            index: 4,
            term: 2,
            conf_state: Some(ConfState::default()),
        },
        entries,
    }
}

fn read(file: &[u8], is_last: bool) -> Result<EtcdWal, kvorum_storage::StorageError> {
    let mut reader = WalReader::new(0);
    reader.read("file", file, is_last)?;
    Ok(reader.finish())
}

#[test]
fn later_leader_overwrites_entries() {
    let written = wal(vec![entry(5, 2), entry(6, 2), entry(7, 2), entry(6, 3)]);
    let found = read(&encode_wal(&written), true).expect("valid");
    assert_eq!(found, wal(vec![entry(5, 2), entry(6, 3)]));
}

#[test]
fn torn_write_is_allowed_only_in_last_file() {
    let written = wal((5..10).map(|index| entry(index, 2)).collect());
    let file = encode_wal(&written);

    for sector in 1..file.len() / 512 {
        let mut torn = file.clone();
        torn[sector * 512..][..512].fill(0);
        for torn in [&torn[..], &file[..sector * 512]] {
            let found = read(torn, true).expect("torn tail");
            assert!(written.entries.starts_with(&found.entries));
            assert_eq!(found.entries.len(), (sector * 512 - 64) / 728);
            assert!(read(torn, false).is_err());
        }
    }
}

#[test]
fn detects_flipped_bit() {
    let mut file = encode_wal(&wal(vec![entry(5, 2), entry(6, 2)]));
    file[400] ^= 1;
    assert!(read(&file, true).is_err());
}
