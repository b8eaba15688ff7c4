//! Compares the map with the standard library's, under random changes.

use kvorum_test_support::{Rng, seeded_rng};

use super::*;
use crate::types::Revision;

type Model = BTreeMap<Vec<u8>, KeyIndex>;

/// Returns a key from a small alphabet, so that many keys are prefixes of others. A few are longer than a block.
fn random_key(rng: &mut Rng) -> Vec<u8> {
    let mut key = vec![b'/'; [0, 3, 40, 2000][rng.usize(..4)]];
    key.extend((0..=rng.usize(..7)).map(|_| [0, b'a', 0xff][rng.usize(..3)]));
    if rng.usize(..200) == 0 {
        key.resize(70_000, b'a');
    }
    key
}

fn value(main: i64) -> KeyIndex {
    let mut value = KeyIndex::default();
    value.put(Revision::first_of(main), 0);
    value
}

fn assert_same_range(map: &KeyMap, model: &Model, bounds: KeyBounds<'_>) {
    let expected = model
        .range::<[u8], _>(bounds)
        .map(|(key, value)| (key.clone(), value));
    let found = || map.range(bounds).map(|(key, value)| (key.to_vec(), value));

    assert!(found().eq(expected.clone()));
    assert!(found().next_back() == expected.clone().next_back());
}

#[test]
fn behaves_like_a_btree_map() {
    let mut rng = seeded_rng();
    let (mut map, mut model) = (KeyMap::default(), Model::new());

    for main in 1..6000 {
        let key = random_key(&mut rng);
        assert_eq!(map.get(&key), model.get(&key));
        match map.get_mut(&key) {
            Some(existing) => *existing = value(main),
            None => map.insert(&key, value(main)),
        }
        model.insert(key, value(main));

        let mut ends = [random_key(&mut rng), random_key(&mut rng)];
        ends.sort();
        let [from, to] = [&ends[0][..], &ends[1][..]];
        match rng.usize(..200) {
            0 => map = KeyMap::from_sorted(model.clone().into_iter()),
            1..5 => {
                let following = model.range::<[u8], _>((Included(from), Unbounded));
                let removed: Vec<_> = following
                    .step_by(1 + rng.usize(..3))
                    .take(1 << rng.usize(..9))
                    .map(|(key, _)| key.clone())
                    .collect();
                map.remove_all(&removed);
                model.retain(|key, _| removed.binary_search(key).is_err());
            }
            5..10 => {
                for (key, changed) in map.iter_mut_from(from).take(100) {
                    *changed = value(main);
                    assert!(key.to_vec()[..] >= *from);
                }
                let following = model.range_mut::<[u8], _>((Included(from), Unbounded));
                following
                    .take(100)
                    .for_each(|(_, changed)| *changed = value(main));
            }
            10..40 if from < to => {
                let start = [Included(from), Excluded(from), Unbounded][rng.usize(..3)];
                let end = [Included(to), Excluded(to), Unbounded][rng.usize(..3)];
                assert_same_range(&map, &model, (start, end));
            }
            _ => {}
        }
        assert_eq!(map.len(), model.len());
    }

    assert_same_range(&map, &model, (Unbounded, Unbounded));
}

/// Each block has a fixed cost, so small ones could exceed the estimate of the index's memory.
#[test]
fn blocks_stay_half_full_in_any_order() {
    const KEYS: usize = 4001;
    let key = |number: usize| format!("{number:04}").into_bytes();
    let orders: [fn(usize) -> usize; 3] = [|n| n, |n| KEYS - 1 - n, |n| n * 1237 % KEYS];

    for order in orders {
        let mut map = KeyMap::default();
        for number in (0..KEYS).map(order) {
            map.insert(&key(number), value(1));
        }
        assert!(map.blocks.len() <= KEYS / BLOCK_ENTRIES);

        for number in (0..KEYS).map(order).filter(|number| number % 20 != 0) {
            map.remove_all(&[key(number)]);
        }
        assert!(map.blocks.len() <= map.len() / BLOCK_ENTRIES);
    }
}
