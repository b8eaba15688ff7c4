//! Salvage of a store with flipped bits and zeroed pages.

use super::*;
use crate::state_store::salvage;

#[test]
fn keeps_only_real_records_and_counts_the_rest() {
    salvage_with_each_page_damaged(seeded_rng());
}

#[test]
fn continues_after_page_number_beyond_the_file() {
    // This seed flips a high bit of a child's page number in a branch.
    salvage_with_each_page_damaged(Rng::with_seed(1_903_769_295));
}

fn salvage_with_each_page_damaged(mut rng: Rng) {
    let written: Vec<Record> = (1..=600).map(|main| record(main, 0, 200)).collect();
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    store
        .flush(written.iter().cloned(), &metadata(50))
        .expect("flush");
    drop(store);

    let content = disk.dump().remove(0).1;
    let is_used = |page: &usize| content[page * 4096..][..4096].iter().any(|byte| *byte != 0);
    let pages: Vec<usize> = (0..content.len() / 4096).filter(is_used).collect();

    let mut partial = 0;
    for (page, is_zeroed) in pages
        .iter()
        .flat_map(|page| [(*page as u64, false), (*page as u64, true)])
    {
        let damaged = disk.killed();
        if is_zeroed {
            let file = damaged.open(FILE, OpenMode::Existing).expect("exists");
            file.write_at(page * 4096, &[0; 4096]).expect("writes");
        } else {
            damaged
                .flip_bit(FILE, page * 4096 + rng.u64(..4096), 0)
                .expect("exists");
        }

        let target = MemDisk::new();
        let lost = match salvage(Arc::new(damaged), Arc::new(target.clone())) {
            Err(error) if error.is_corruption() => continue,
            salvaged => salvaged.expect("the disks work"),
        };
        let (store, restored) = open(&target).expect("open");
        let kept = all(&store);

        assert_eq!(restored.applied, Index(50));
        assert!(
            kept.iter().all(|record| written.contains(record)),
            "page {page}"
        );
        assert_eq!(kept.len() as u64 + lost.count, 600, "page {page}");
        partial += usize::from((1..100).contains(&lost.count));
    }

    // Most pages are leaves, whose damage must cost little more than their own records.
    assert!(partial > pages.len(), "{partial} of {} pages", pages.len());
}
