use std::fs;

use proptest::{collection::vec, option, prelude::*};

use super::*;

proptest! {
    #[test]
    fn a_file_opened_read_only_reads_back_its_writes_and_leaves_the_disk_unchanged(
        initial in option::of(0..20_000_usize),
        steps in vec((0..20_000_u64, option::of(1..9_000_usize)), 1..12),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (kept, changed) = (dir.path().join("kept"), dir.path().join("changed"));
        let initial = initial.map(|len| Vec::from_iter((1..=251_u8).cycle().take(len)));
        if let Some(bytes) = &initial {
            fs::write(&kept, bytes).unwrap();
            fs::write(&changed, bytes).unwrap();
        }
        let overlay = DiskAccess::ReadOnly.open(&kept).unwrap();
        let direct = DiskAccess::ReadWrite.open(&changed).unwrap();
        for (byte, (offset, written)) in (1..).zip(steps) {
            for file in [&overlay, &direct] {
                match written {
                    Some(len) => file.write_all_at(&vec![byte; len], offset).unwrap(),
                    None => file.set_len(offset).unwrap(),
                }
            }
            let (expected, mut found) = (fs::read(&changed).unwrap(), vec![0xff; 30_000]);
            let len = overlay.read_at(&mut found, 1).unwrap();
            prop_assert!(found[..len] == *expected.get(1..).unwrap_or_default());
            prop_assert_eq!(overlay.len().unwrap(), expected.len() as u64);
        }
        prop_assert_eq!(fs::read(&kept).ok(), initial);
    }
}
