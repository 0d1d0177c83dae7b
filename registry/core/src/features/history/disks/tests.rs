use super::*;
use crate::{ClusterRules, stored::StoreContents};

#[test]
fn a_registry_backup_near_its_size_limit_causes_a_warning() {
    let state = KernelState::restored(
        StoreContents::default(),
        &ClusterRules::for_validators(4),
        0,
    )
    .unwrap();
    assert_eq!(disk_warnings(&state, Now::ZERO, 0, &[]), []);

    let warning = DiskWarning::BackupFillsUp {
        kb: 800,
        most_kb: 1_024,
    };
    assert_eq!(disk_warnings(&state, Now::ZERO, 800 << 10, &[]), [warning]);
}
