use super::*;
use crate::{BlockRun, BlockRunBuilder};

fn built(blocks: &[SampleBlock]) -> BlockRunBuilder {
    let mut builder = BlockRunBuilder::default();
    for block in blocks {
        builder.push(block.proven()).unwrap();
    }
    builder
}

fn heights_of(run: &BlockRun) -> Result<Vec<u64>, ChainCopyError> {
    let mut heights = Vec::new();
    run.for_each_block(|block| {
        heights.push(block.number);
        Ok::<_, ChainCopyError>(())
    })?;
    Ok(heights)
}

#[test]
fn a_run_takes_only_the_ancestors_of_its_last_block() {
    let mut chain = SampleChain::default();
    let blocks: Vec<_> = (0..300).map(|_| chain.next_block(0)).collect();
    let mut other = SampleChain::default();
    let forged: Vec<_> = (0..3).map(|_| other.next_block(1)).collect();

    let mut run = BlockRun::ending_at(299, blocks[299].proven().hash);
    assert!(run.prepend(built(&blocks[..299])).is_err());
    assert!(run.prepend(built(&[])).is_err());
    run.prepend(built(&blocks[3..])).unwrap();
    assert!(matches!(
        run.prepend(built(&forged)),
        Err(ChainCopyError::Unlinked(3))
    ));
    run.prepend(built(&blocks[..3])).unwrap();
    assert_eq!(heights_of(&run).unwrap(), Vec::from_iter(0..300));

    for lost in 0..run.chunks.len() {
        let mut cut = run.clone();
        cut.chunks.remove(lost);
        assert!(heights_of(&cut).is_err(), "without chunk {lost}");
    }
}

#[test]
fn a_copy_returns_any_range_of_its_blocks_proven() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = recorded("qbft");
    write(directory.path(), &blocks[2..9]);
    write(directory.path(), &blocks[9..]);
    let copy = ChainCopy::open(directory.path()).unwrap();

    let read = |range| {
        let mut heights = Vec::new();
        copy.for_each_block(range, |block| {
            heights.push(block.number);
            Ok::<_, ChainCopyError>(())
        })
        .map(|()| heights)
    };
    assert_eq!(read(5..=11).unwrap(), Vec::from_iter(5..=11));
    assert!(matches!(read(1..=4), Err(ChainCopyError::Lacks(1))));
}
