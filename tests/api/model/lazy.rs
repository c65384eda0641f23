//! Lazy changes of named values. The log must not show such a value before it has stored it.

use stonelog::{Change, Log};

use super::{Model, World};

pub fn put(world: &World, log: &Log, model: &mut Model, key: &str, value: u8) {
    log.change(Change::values().put(key, [value]).lazy()).unwrap();
    model.lazy.push((key.to_string(), vec![value]));
    let shown = log.meta(key).unwrap();
    if shown.as_ref() == model.meta.get(key) {
        return;
    }
    // An earlier call may have asked a background thread to store the named values. If that thread runs
    // late, it also stores the lazy ones that it finds.
    assert!(world.threads, "{shown:?} is shown before it is durable");
    let reading = world.options.clone().open_read_only(&world.directory).unwrap();
    let stored = reading.meta(key).unwrap();
    let values = model.lazy.iter().filter(|(name, _)| name == key).map(|(_, value)| Some(value));
    let mut from_shown = values.skip_while(|value| *value != shown.as_ref());
    let is_stored = from_shown.any(|value| value == stored.as_ref());
    assert!(is_stored, "{shown:?} is shown, but the MANIFEST has {stored:?}");
}
