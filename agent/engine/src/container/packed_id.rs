//! A container's id as a number, which takes a third of the memory of its text.

use hoist_proto::id::ContainerId;

const ID_DIGITS: usize = 64;

/// It is ordered like the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PackedId(u128, u128);

impl PackedId {
    pub(super) fn of(id: &ContainerId) -> Self {
        let (high, low) = id.as_str().split_at(ID_DIGITS / 2);
        let number = |digits| u128::from_str_radix(digits, 16).expect("an id has 64 hexadecimal digits");
        Self(number(high), number(low))
    }

    /// Returns the lowest and the highest id that begin with a text; `None` if no id can.
    pub(super) fn with_prefix(prefix: &str) -> Option<(Self, Self)> {
        let lowest = format!("{prefix:0<ID_DIGITS$}").parse().ok()?;
        let highest = format!("{prefix:f<ID_DIGITS$}").parse().ok()?;
        Some((Self::of(&lowest), Self::of(&highest)))
    }

    pub(super) fn unpack(self) -> ContainerId {
        format!("{:032x}{:032x}", self.0, self.1).parse().expect("an id has 64 hexadecimal digits")
    }
}
