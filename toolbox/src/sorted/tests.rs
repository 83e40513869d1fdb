//! Compares the map and the set with the standard library's, under random changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    ops::Bound,
};

use fastrand::Rng;

use super::{SortedMap, SortedSet, map::RUN};

type Ours = SortedMap<u16, u32>;
type Theirs = BTreeMap<u16, u32>;

fn assert_same(ours: &Ours, theirs: &Theirs) {
    assert!(ours.runs.iter().all(|run| (1..=RUN).contains(&run.len())));
    assert_eq!((ours.len(), ours.is_empty(), ours.iter().len()), (theirs.len(), theirs.is_empty(), theirs.len()));
    assert!(ours.iter().eq(theirs));
    assert_eq!(ours.first_key_value(), theirs.first_key_value());
}

fn bound(random: &mut Rng, key: u16) -> Bound<u16> {
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.usize(..3)]
}

/// Takes from both ends in random order.
fn assert_same_from_both_ends<T: PartialEq + std::fmt::Debug>(
    random: &mut Rng,
    mut ours: impl DoubleEndedIterator<Item = T>,
    mut theirs: impl DoubleEndedIterator<Item = T>,
) {
    loop {
        let (our, their) =
            if random.bool() { (ours.next(), theirs.next()) } else { (ours.next_back(), theirs.next_back()) };
        assert_eq!(our, their);
        if their.is_none() {
            return;
        }
    }
}

fn change(random: &mut Rng, keys: u16, is_growing: bool, ours: &mut Ours, theirs: &mut Theirs) {
    let (key, value) = (random.u16(..keys), random.u32(..1000));
    match random.u8(..200) {
        0 => {
            let (mut our, mut their) = (ours.split_off(&key), theirs.split_off(&key));
            assert_same(ours, theirs);
            assert_same(&our, &their);
            ours.append(&mut our);
            theirs.append(&mut their);
            assert_same(&our, &their);
        }
        1 => {
            let keep = |other: &u16, value: &mut u32| {
                *value += 1;
                !(key..key + 100).contains(other) && !value.is_multiple_of(9)
            };
            ours.retain(keep);
            theirs.retain(keep);
        }
        2 => ours.iter_mut().zip(theirs.values_mut()).for_each(|((_, our), their)| (*our, *their) = (value, value)),
        3..10 => {
            let end = key + random.u16(1..200);
            let range = (bound(random, key), bound(random, end));
            assert_same_from_both_ends(random, ours.range(range), theirs.range(range));
        }
        10..15 => assert_eq!(ours.pop_first(), theirs.pop_first()),
        15..40 => assert_eq!(
            ours.entry(key).and_modify(|value| *value += 1).or_insert(value),
            theirs.entry(key).and_modify(|value| *value += 1).or_insert(value)
        ),
        40..170 if is_growing => assert_eq!(ours.insert(key, value), theirs.insert(key, value)),
        _ => assert_eq!(ours.remove_entry(&key), theirs.remove_entry(&key)),
    }
    let key = random.u16(..keys);
    assert_eq!(ours.get_key_value(&key), theirs.get_key_value(&key));
    assert_eq!(ours.get_mut(&key), theirs.get_mut(&key));
}

#[test]
fn a_map_does_what_a_b_tree_does() {
    for (seed, keys) in (0..24).zip([3, 70, 400, 3000].into_iter().cycle()) {
        let mut random = Rng::with_seed(seed);
        let (mut ours, mut theirs) = (Ours::new(), Theirs::new());
        for step in 0..4000 {
            change(&mut random, keys, step / 1000 % 2 == 0, &mut ours, &mut theirs);
            assert_same(&ours, &theirs);
        }
        assert_same_from_both_ends(&mut random, ours.keys(), theirs.keys());
        assert_same_from_both_ends(&mut random, ours.values(), theirs.values());
        assert!(ours.into_iter().eq(theirs), "seed {seed}");
    }
}

#[test]
fn keys_in_order_fill_their_runs_and_removed_ones_give_memory_back() {
    let mut map: Ours = (0..6400).map(|key| (key, 0)).collect();
    assert_eq!(map.runs.len(), 6400 / RUN);
    map.retain(|key, _| key.is_multiple_of(64));
    assert!(map.runs.iter().map(Vec::capacity).sum::<usize>() <= 8 * map.len());
}

#[test]
fn maps_are_compared_by_their_entries_however_they_were_filled() {
    let entries = (0..500).map(|key| (key, 1));
    let (rising, mut falling): (Ours, Ours) = (entries.clone().collect(), entries.rev().collect());
    let hasher = RandomState::new();
    assert_eq!(rising, falling);
    assert_eq!(hasher.hash_one(&rising), hasher.hash_one(&falling));
    falling.insert(499, 2);
    assert_ne!(rising, falling);
    assert!(rising < falling);
}

#[test]
fn sets_are_combined_as_b_trees_are() {
    let mut random = Rng::with_seed(1);
    for _ in 0..300 {
        let mut items = || (0..1 << random.u8(..9)).skip(1).map(|_| random.u8(..)).collect::<Vec<_>>();
        let (one, other) = (items(), items());
        let (a, b) = (SortedSet::from_iter(one.clone()), SortedSet::from_iter(other.clone()));
        let (c, d) = (BTreeSet::from_iter(one), BTreeSet::from_iter(other));
        assert!(a.union(&b).eq(c.union(&d)));
        assert!(a.intersection(&b).eq(c.intersection(&d)));
        assert!(a.difference(&b).eq(c.difference(&d)));
        assert_eq!((a.is_subset(&b), a.is_disjoint(&b), a.cmp(&b)), (c.is_subset(&d), c.is_disjoint(&d), c.cmp(&d)));
        assert_eq!((a.first(), a.last(), a.get(&7)), (c.first(), c.last(), c.get(&7)));
    }
}

/// Stored data and the API's answers were written with B-trees.
#[test]
fn they_are_written_and_read_as_b_trees_are() {
    type Both = SortedMap<String, SortedSet<u8>>;
    type Trees = BTreeMap<String, BTreeSet<u8>>;
    for text in ["{}", r#"{"b":[3,1,3],"a":[9],"a":[]}"#, "7", r#"{"a":{}}"#] {
        let ours = serde_json::from_str::<Both>(text).map(|map| (format!("{map:?}"), serde_json::to_string(&map)));
        let theirs = serde_json::from_str::<Trees>(text).map(|map| (format!("{map:?}"), serde_json::to_string(&map)));
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    }
}
