//! Objects that vanish or rot.
//!
//! Invariant: harm hits only the cluster that the clients use.

use serde::{Deserialize, Serialize};

use super::cluster_id;
use crate::tests::world::World;

/// An object goes by its folder, and by how far it is from the oldest one there to the newest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Harm {
    Lose { folder: String, percent: usize },
    Rot { folder: String, percent: usize },
    EmptyBucket,
}

/// Returns whether any object has changed.
pub fn cause(world: &mut World, harm: &Harm) -> bool {
    let Some(cluster) = cluster_id(world) else { return false };
    let bucket = world.archive.bucket.clone();
    let objects = &mut bucket.contents().objects;
    let mut paths: Vec<String> = objects.keys().filter(|path| path.contains(&cluster)).cloned().collect();
    if let Harm::Lose { folder, percent } | Harm::Rot { folder, percent } = harm {
        paths.retain(|path| path.contains(&format!("{folder}/")));
        let place = paths.len().saturating_sub(1) * percent / 100;
        paths = paths.into_iter().skip(place).take(1).collect();
    }
    for path in &paths {
        let (bytes, millis) = objects.remove(path).unwrap();
        if matches!(harm, Harm::Rot { .. }) {
            let mut rotten = bytes.to_vec();
            rotten[bytes.len() / 2] ^= 1;
            objects.insert(path.clone(), (rotten.into(), millis));
        }
    }
    let Some(first) = paths.first() else { return false };
    world.history.note(format!("{harm:?} hits {} objects, from {first} on", paths.len()));
    world.archive.is_harmed = true;
    world.archive.has_fresh_harm = true;
    world.archive.may_lack_records = true;
    true
}
