//! A breadth-first search of a world's states, which finds the shortest history to a violation.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ending, Move, Theft, TheftState};

/// What was found in a world.
#[derive(Clone, Debug)]
pub struct Exploration {
    /// Number of states; those that differ only in the names of nodes count once.
    pub states: usize,
    /// Every move that occurred.
    pub moves: BTreeSet<Move>,
    /// The shortest history to a violation.
    pub violation: Option<(Ending, Vec<Move>)>,
    /// The shortest history to the limit, [`Ending::Overrun`].
    pub overrun: Option<Vec<Move>>,
}

struct VisitedState {
    chain: TheftState,
    /// The index of the previous state on the shortest history, and the move that leads from there.
    reached_by: Option<(usize, Move)>,
    /// The indexes of all states with a move to this one.
    predecessors: Vec<usize>,
}

/// Visits every state of a world, the nearest first, up to the first violation. Then checks that
/// each state has a way back to a chain whose validators all vote.
pub fn explore(theft: &Theft) -> Exploration {
    let start = theft.start();
    let mut index_of_state = BTreeMap::from([(start.representative(), 0)]);
    let mut visited = vec![VisitedState {
        chain: start,
        reached_by: None,
        predecessors: Vec::new(),
    }];
    let mut moves = BTreeSet::new();
    let mut violation = None;
    let mut overrun = None;

    // `visited` is also the queue: the states from index `next` on are not expanded yet.
    let mut next = 0;
    while next < visited.len() && violation.is_none() {
        let chain = visited[next].chain.clone();
        match chain.end {
            Some(Ending::Overrun) => {
                overrun.get_or_insert_with(|| history(&visited, next));
            }
            Some(end) => violation = Some((end, history(&visited, next))),
            None => {}
        }

        for (step, after) in theft.moves(&chain) {
            moves.insert(step);
            let index = *index_of_state
                .entry(after.representative())
                .or_insert(visited.len());
            if index == visited.len() {
                visited.push(VisitedState {
                    chain: after,
                    reached_by: Some((next, step)),
                    predecessors: Vec::new(),
                });
            }
            visited[index].predecessors.push(next);
        }
        next += 1;
    }

    if violation.is_none() {
        let dead_end = first_without_way_back(theft, &visited);
        violation = dead_end.map(|dead_end| (Ending::NoWayBack, history(&visited, dead_end)));
    }

    Exploration {
        states: visited.len(),
        moves,
        violation,
        overrun,
    }
}

/// Returns the shortest sequence of moves from the start to the state with index `target`.
fn history(visited: &[VisitedState], target: usize) -> Vec<Move> {
    let mut moves = Vec::new();
    let mut index = target;
    while let Some((parent, step)) = visited[index].reached_by {
        moves.push(step);
        index = parent;
    }
    moves.reverse();
    moves
}

/// Returns the index of the nearest state from which no order of events leads to a chain whose
/// validators all vote. A history that has ended needs no way back.
fn first_without_way_back(theft: &Theft, visited: &[VisitedState]) -> Option<usize> {
    let needs_no_way_back =
        |state: &VisitedState| state.chain.end.is_some() || theft.is_whole(&state.chain);
    let mut has_way_back: Vec<bool> = visited.iter().map(needs_no_way_back).collect();
    let mut worklist: Vec<usize> = (0..visited.len())
        .filter(|index| has_way_back[*index])
        .collect();

    // Walk the moves backwards: a state has a way back if any of its successors has one.
    while let Some(index) = worklist.pop() {
        for predecessor in &visited[index].predecessors {
            if !has_way_back[*predecessor] {
                has_way_back[*predecessor] = true;
                worklist.push(*predecessor);
            }
        }
    }

    has_way_back.iter().position(|can_heal| !can_heal)
}
