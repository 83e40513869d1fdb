//! Protects the layers of running builds.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use super::tree::TreeLink;

/// A guard that protects layers from removal until it is dropped.
pub(crate) struct LayerLease {
    /// For each layer, how many leases hold it.
    in_use: Arc<Mutex<HashMap<String, usize>>>,
    held: Mutex<LeasedLayers>,
}

#[derive(Default)]
struct LeasedLayers {
    layers: HashSet<String>,
    /// The ids of links whose whole trees are held.
    trees: HashSet<String>,
}

impl LayerLease {
    pub(super) fn new(in_use: Arc<Mutex<HashMap<String, usize>>>) -> Self {
        Self { in_use, held: Mutex::default() }
    }

    /// Adds a layer that is about to be stored to the lease.
    pub(crate) fn add(&self, layer: &str) {
        self.with(|held, in_use| hold(held, in_use, layer));
    }

    /// Holds all layers of a tree.
    pub(crate) fn hold(&self, tree: &TreeLink) {
        self.with(|held, in_use| {
            for link in tree.iter_from_top() {
                if !held.trees.insert(link.id.clone()) {
                    break;
                }
                if let Some(own) = &link.own {
                    hold(held, in_use, own);
                }
            }
        });
    }

    fn with(&self, change: impl FnOnce(&mut LeasedLayers, &mut HashMap<String, usize>)) {
        let mut in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut self.held.lock().unwrap_or_else(PoisonError::into_inner), &mut in_use);
    }
}

fn hold(held: &mut LeasedLayers, in_use: &mut HashMap<String, usize>, layer: &str) {
    if held.layers.insert(layer.to_owned()) {
        *in_use.entry(layer.to_owned()).or_default() += 1;
    }
}

impl Drop for LayerLease {
    fn drop(&mut self) {
        self.with(|held, in_use| {
            for layer in held.layers.drain() {
                if let Some(count) = in_use.get_mut(&layer) {
                    *count -= 1;
                    if *count == 0 {
                        in_use.remove(&layer);
                    }
                }
            }
        });
    }
}
