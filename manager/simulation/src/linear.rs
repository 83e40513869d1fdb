//! Checks whether a history of reads and writes can be put in one order, in which each operation happens at one moment
//! between its call and its response, and each read sees the write before it (Herlihy and Wing, "Linearizability",
//! 1990; the search is Wing and Gong's, with Lowe's memory of states that were already tried).

use std::collections::{BTreeMap, HashSet};

/// An operation on one register. No value is written twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterAction {
    /// A read that returned this value; 0 is the initial value.
    Read(u64),
    /// A write of this value.
    Write(u64),
    /// A swap that replaced the value `saw` with `wrote`.
    Swap { saw: u64, wrote: u64 },
}

impl RegisterAction {
    fn saw(self) -> Option<u64> {
        match self {
            Self::Read(saw) | Self::Swap { saw, .. } => Some(saw),
            Self::Write(_) => None,
        }
    }

    fn wrote(self) -> Option<u64> {
        match self {
            Self::Write(wrote) | Self::Swap { wrote, .. } => Some(wrote),
            Self::Read(_) => None,
        }
    }
}

/// One operation of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterOperation {
    pub client: usize,
    pub register: u32,
    pub action: RegisterAction,
    /// When the operation was called, by the same clock as `answered`.
    pub called: u64,
    /// When the response arrived. `None` if it never did: the operation may have taken effect at any later time, or
    /// never.
    pub answered: Option<u64>,
}

/// The error for a history that has no valid linear order.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the history of register {register} is not linearizable:\n{history}")]
pub struct NotLinearizable {
    pub register: u32,
    history: String,
}

/// Checks each register separately: a history is linearizable if that of every register is.
pub fn check(history: &[RegisterOperation]) -> Result<(), NotLinearizable> {
    let mut registers: BTreeMap<u32, Vec<&RegisterOperation>> = BTreeMap::new();
    for operation in history {
        registers.entry(operation.register).or_default().push(operation);
    }
    for (register, mut operations) in registers {
        let seen: HashSet<u64> = operations.iter().filter_map(|operation| operation.action.saw()).collect();
        // An unanswered operation whose value was never read can be treated as not having happened. Omitting such
        // operations leaves far fewer orders to try.
        operations
            .retain(|one| one.answered.is_some() || one.action.wrote().is_some_and(|value| seen.contains(&value)));
        operations.sort_by_key(|operation| operation.called);
        if !has_order(&operations) {
            let lines = operations.iter().map(|operation| {
                let end = operation.answered.map_or("?".into(), |at| at.to_string());
                format!("  {:>9} to {end:>9}  client {}  {:?}\n", operation.called, operation.client, operation.action)
            });
            return Err(NotLinearizable { register, history: lines.collect() });
        }
    }
    Ok(())
}

/// The operations that have been put in order, and the register's value after them.
#[derive(Clone, PartialEq, Eq, Hash)]
struct LinearizationState {
    done: Vec<u64>,
    value: u64,
}

impl LinearizationState {
    fn has(&self, index: usize) -> bool {
        self.done[index / 64] & (1 << (index % 64)) != 0
    }

    fn with(&self, index: usize, value: u64) -> Self {
        let mut next = self.clone();
        next.done[index / 64] |= 1 << (index % 64);
        next.value = value;
        next
    }
}

fn has_order(operations: &[&RegisterOperation]) -> bool {
    let mut open = vec![LinearizationState { done: vec![0; operations.len().div_ceil(64)], value: 0 }];
    let mut seen = HashSet::new();
    while let Some(place) = open.pop() {
        let left = || operations.iter().enumerate().filter(|(index, _)| !place.has(*index));
        if left().all(|(_, operation)| operation.answered.is_none()) {
            return true;
        }
        // An operation that was called after another one had its response cannot come before it.
        let first_answer = left().filter_map(|(_, operation)| operation.answered).min().unwrap_or(u64::MAX);
        for (index, operation) in left().take_while(|(_, operation)| operation.called <= first_answer) {
            let value = match operation.action {
                RegisterAction::Read(saw) if saw == place.value => saw,
                RegisterAction::Write(wrote) => wrote,
                RegisterAction::Swap { saw, wrote } if saw == place.value => wrote,
                RegisterAction::Read(_) | RegisterAction::Swap { .. } => continue,
            };
            let next = place.with(index, value);
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(action: RegisterAction, called: u64, answered: impl Into<Option<u64>>) -> RegisterOperation {
        RegisterOperation { client: 0, register: 1, action, called, answered: answered.into() }
    }

    #[test]
    fn overlapping_operations_may_be_in_any_order() {
        use RegisterAction::{Read, Swap, Write};
        let history = [
            operation(Write(1), 0, 10),
            operation(Write(2), 1, 9),
            operation(Read(2), 2, 3),
            operation(Read(1), 4, 5),
            operation(Swap { saw: 1, wrote: 3 }, 11, 12),
            operation(Read(3), 13, 14),
        ];
        assert_eq!(check(&history), Ok(()));
    }

    #[test]
    fn stale_read_is_detected() {
        let history = [operation(RegisterAction::Write(1), 0, 1), operation(RegisterAction::Read(0), 2, 3)];
        assert!(check(&history).unwrap_err().to_string().contains("register 1"));
    }

    #[test]
    fn lost_write_is_detected() {
        let swap = |saw, wrote, at| operation(RegisterAction::Swap { saw, wrote }, at, at + 1);
        assert!(check(&[swap(0, 1, 0), swap(0, 2, 10)]).is_err());
        assert!(check(&[swap(0, 1, 0), swap(1, 2, 10)]).is_ok());
    }

    #[test]
    fn unanswered_operation_may_or_may_not_take_effect() {
        let pending = operation(RegisterAction::Write(1), 0, None);
        assert!(check(&[pending.clone(), operation(RegisterAction::Read(1), 50, 51)]).is_ok());
        assert!(check(&[pending.clone(), operation(RegisterAction::Read(0), 50, 51)]).is_ok());
        // Once the pending write has been read, it cannot be undone.
        let back = [pending, operation(RegisterAction::Read(1), 50, 51), operation(RegisterAction::Read(0), 60, 61)];
        assert!(check(&back).is_err());
    }

    /// The history has as many missing responses as a bad network causes.
    #[test]
    fn long_history_is_checked_quickly() {
        let one = |at: u64| {
            let lost = |n: u64| operation(RegisterAction::Write(1_000_000 + 10 * at + n), 10 * at, None);
            let swap = RegisterAction::Swap { saw: at, wrote: at + 1 };
            [lost(0), lost(1), operation(swap, 10 * at, 10 * at + 15)]
        };
        let mut history: Vec<_> = (0..2_000).flat_map(one).collect();
        assert_eq!(check(&history), Ok(()));
        history.push(operation(RegisterAction::Read(1_000), 30_000, 30_001));
        assert!(check(&history).is_err());
    }

    #[test]
    fn registers_are_checked_independently() {
        let mut other = operation(RegisterAction::Read(0), 2, 3);
        other.register = 2;
        assert!(check(&[operation(RegisterAction::Write(1), 0, 1), other]).is_ok());
    }
}
