//! Amounts of resources: CPUs and memory, and on nodes also devices.

use hoist_proto::unit::format_bytes_binary;

/// An amount of CPU and memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ResourceAmount {
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Memory in bytes.
    pub memory: u64,
}

impl ResourceAmount {
    /// Returns whether this amount fits into `free`.
    pub fn fits(&self, free: &Self) -> bool {
        self.nano_cpus <= free.nano_cpus && self.memory <= free.memory
    }

    /// Returns how many times this amount fits into `free`, or `most` if this amount is zero.
    pub fn times_in(&self, free: &Self, most: u32) -> u32 {
        let ratio = |wanted: u64, free: u64| free.checked_div(wanted).unwrap_or(u64::from(most));
        let times = ratio(self.nano_cpus, free.nano_cpus).min(ratio(self.memory, free.memory));
        u32::try_from(times).unwrap_or(most).min(most)
    }

    /// Returns this amount multiplied by a number.
    #[must_use]
    pub fn times(&self, count: u32) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_mul(u64::from(count)),
            memory: self.memory.saturating_mul(u64::from(count)),
        }
    }

    /// Returns the sum.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        self.with(other, u64::saturating_add)
    }

    /// Returns the difference, but never less than zero.
    #[must_use]
    pub fn minus(&self, other: &Self) -> Self {
        self.with(other, u64::saturating_sub)
    }

    /// Returns the smaller value of each part.
    #[must_use]
    pub fn component_min(&self, other: &Self) -> Self {
        self.with(other, Ord::min)
    }

    fn with(&self, other: &Self, how: fn(u64, u64) -> u64) -> Self {
        Self { nano_cpus: how(self.nano_cpus, other.nano_cpus), memory: how(self.memory, other.memory) }
    }

    /// Formats the amount for users: `4 CPUs`, `16 GiB`.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut parts = Vec::new();
        if self.nano_cpus > 0 {
            let noun = if self.nano_cpus == 1_000_000_000 { "CPU" } else { "CPUs" };
            parts.push(format!("{} {noun}", self.nano_cpus as f64 / 1e9));
        }
        if self.memory > 0 {
            parts.push(format_bytes_binary(self.memory));
        }
        parts
    }
}

/// The resources of one node, or a part of them that is in use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeCapacity {
    pub amount: ResourceAmount,
    /// The number of shares of each device, by its index in [`crate::NodeDevices`]. Missing values at the end are 0.
    pub parts: Vec<u32>,
}

impl NodeCapacity {
    /// Returns whether these resources fit into `free`.
    pub fn fits(&self, free: &Self) -> bool {
        let of = |place: usize| free.parts.get(place).copied().unwrap_or(0);
        self.amount.fits(&free.amount) && self.parts.iter().enumerate().all(|(place, parts)| *parts <= of(place))
    }

    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        self.with(other, ResourceAmount::plus, u32::saturating_add)
    }

    #[must_use]
    pub fn minus(&self, other: &Self) -> Self {
        self.with(other, ResourceAmount::minus, u32::saturating_sub)
    }

    #[must_use]
    pub fn component_min(&self, other: &Self) -> Self {
        self.with(other, ResourceAmount::component_min, Ord::min)
    }

    fn with(
        &self,
        other: &Self,
        large: fn(&ResourceAmount, &ResourceAmount) -> ResourceAmount,
        small: fn(u32, u32) -> u32,
    ) -> Self {
        let of = |parts: &[u32], place: usize| parts.get(place).copied().unwrap_or(0);
        let places = 0..self.parts.len().max(other.parts.len());
        Self {
            amount: large(&self.amount, &other.amount),
            parts: places.map(|place| small(of(&self.parts, place), of(&other.parts, place))).collect(),
        }
    }
}
