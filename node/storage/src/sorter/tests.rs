use proptest::prelude::*;

use super::*;

fn read_all(sorter: ExternalSorter) -> Vec<Record> {
    let mut sorted = sorter.sorted().unwrap();
    let mut found = Vec::new();
    while let Some(record) = sorted.next().unwrap() {
        found.push(record);
    }
    found
}

proptest! {
    #[test]
    fn merging_runs_matches_a_stable_sort_in_memory(
        records in prop::collection::vec(
            (prop::collection::vec(0..4u8, 0..4), prop::collection::vec(any::<u8>(), 0..40)),
            0..300,
        ),
        run_bytes in 1..4_000usize,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let mut sorter = ExternalSorter::with_runs(directory.path(), run_bytes);
        for (key, value) in &records {
            sorter.push(key, value).unwrap();
        }
        let mut expected = records;
        expected.sort_by_key(|(key, _)| key.clone());
        prop_assert_eq!(read_all(sorter), expected);
        prop_assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}

#[test]
fn records_that_fit_into_memory_need_no_disk() {
    let mut sorter = ExternalSorter::new(Path::new("/nowhere"));
    for key in [3, 1, 2] {
        sorter.push(&[key], b"value").unwrap();
    }
    let keys: Vec<u8> = read_all(sorter).iter().map(|(key, _)| key[0]).collect();
    assert_eq!(keys, [1, 2, 3]);
}
