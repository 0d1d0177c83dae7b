//! Parts that are verified in any order, and written in batches beside that.

use proptest::prelude::*;

use super::*;

const LIMITS: StatePartLimits = StatePartLimits {
    max_leaves: 20,
    max_storage_bytes: 0,
    max_code_bytes: 0,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    /// Each step ends one of the open requests, and may then abandon the copy with its open requests and its unwritten parts.
    #[test]
    fn state_sync_gives_the_same_state_for_any_part_order_batch_size_and_interruption(
        copy_batch_bytes in prop_oneof![Just(0), 1..20_000usize],
        steps in prop::collection::vec((any::<prop::sample::Index>(), prop::bool::weighted(0.1)), 40),
    ) {
        let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let peer = open_four(peer_dir.path(), options(NEVER));
        grow_by(&peer, 60, &[1, 2, 3]);
        peer.close().unwrap();
        let base = peer.shared.layered_state.base();
        let chain = open_four(dir.path(), StorageOptions { state_sync_batch_bytes: copy_batch_bytes, ..options(NEVER) });
        let (mut copy, mut open) = (begin(&peer, &chain), Vec::new());
        for (which, is_interrupted) in steps {
            open.extend(std::iter::from_fn(|| copy.next_check()));
            if open.is_empty() {
                break;
            }
            let check = open.swap_remove(which.index(open.len()));
            let part = read_part(&*base, check.request(), LIMITS).unwrap().unwrap();
            copy.accept(check.verify(part).unwrap()).unwrap();
            if is_interrupted {
                let before = copy.progress();
                drop(copy);
                (copy, open) = (begin(&peer, &chain), Vec::new());
                if copy_batch_bytes == 0 {
                    prop_assert_eq!(copy.progress(), before, "every part was a batch");
                }
            }
        }
        for check in open {
            copy.requeue(check.request().clone());
        }
        copy_parts(&mut copy, &peer, usize::MAX);
        prop_assert!(chain.state_sync().adopt(copy).unwrap());
        check_head(&chain, &peer, 60);
        // The branches are there, too.
        grow_by(&peer, 63, &[1, 2, 3]);
        follow(&chain, &peer, 63);
    }
}
