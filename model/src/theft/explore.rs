//! A breadth-first search of a world's states, which finds the shortest history to a violation.

use std::collections::{BTreeMap, BTreeSet};

use super::{TheftEnding, TheftModel, TheftMove, TheftState};

/// What was found in a world.
#[derive(Clone, Debug)]
pub struct TheftExploration {
    /// Number of states; those that differ only in the names of nodes count once.
    pub state_count: usize,
    /// Every move that occurred.
    pub moves_seen: BTreeSet<TheftMove>,
    /// The shortest history to a violation.
    pub shortest_violation: Option<(TheftEnding, Vec<TheftMove>)>,
    /// The shortest history to the limit, [`TheftEnding::Overrun`].
    pub shortest_path_to_overrun: Option<Vec<TheftMove>>,
}

struct VisitedState {
    state: TheftState,
    /// The index of the previous state on the shortest history, and the move that leads from there.
    previous_index_and_move: Option<(usize, TheftMove)>,
    /// The indexes of all states with a move to this one.
    predecessor_indices: Vec<usize>,
}

/// Visits every state of a world, the nearest first, up to the first violation. Then checks that
/// each state has a way back to a chain whose validators all vote.
pub fn explore(theft: &TheftModel) -> TheftExploration {
    let start = theft.start();
    let mut index_of_state = BTreeMap::from([(start.representative(), 0)]);
    let mut visited = vec![VisitedState {
        state: start,
        previous_index_and_move: None,
        predecessor_indices: Vec::new(),
    }];
    let mut moves = BTreeSet::new();
    let mut violation = None;
    let mut overrun = None;

    // `visited` is also the queue: the states from index `next` on are not expanded yet.
    let mut next = 0;
    while next < visited.len() && violation.is_none() {
        let chain = visited[next].state.clone();
        match chain.ending {
            Some(TheftEnding::Overrun) => {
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
                    state: after,
                    previous_index_and_move: Some((next, step)),
                    predecessor_indices: Vec::new(),
                });
            }
            visited[index].predecessor_indices.push(next);
        }
        next += 1;
    }

    if violation.is_none() {
        let dead_end = first_without_way_back(theft, &visited);
        violation = dead_end.map(|dead_end| (TheftEnding::NoWayBack, history(&visited, dead_end)));
    }

    TheftExploration {
        state_count: visited.len(),
        moves_seen: moves,
        shortest_violation: violation,
        shortest_path_to_overrun: overrun,
    }
}

/// Returns the shortest sequence of moves from the start to the state with index `target`.
fn history(visited: &[VisitedState], target: usize) -> Vec<TheftMove> {
    let mut moves = Vec::new();
    let mut index = target;
    while let Some((parent, step)) = visited[index].previous_index_and_move {
        moves.push(step);
        index = parent;
    }
    moves.reverse();
    moves
}

/// Returns the index of the nearest state from which no order of events leads to a chain whose
/// validators all vote. A history that has ended needs no way back.
fn first_without_way_back(theft: &TheftModel, visited: &[VisitedState]) -> Option<usize> {
    let needs_no_way_back =
        |state: &VisitedState| state.state.ending.is_some() || theft.is_fully_healed(&state.state);
    let mut has_way_back: Vec<bool> = visited.iter().map(needs_no_way_back).collect();
    let mut worklist: Vec<usize> = (0..visited.len())
        .filter(|index| has_way_back[*index])
        .collect();

    // Walk the moves backwards: a state has a way back if any of its successors has one.
    while let Some(index) = worklist.pop() {
        for predecessor in &visited[index].predecessor_indices {
            if !has_way_back[*predecessor] {
                has_way_back[*predecessor] = true;
                worklist.push(*predecessor);
            }
        }
    }

    has_way_back.iter().position(|can_heal| !can_heal)
}
