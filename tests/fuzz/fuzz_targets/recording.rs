//! Any text is refused, or gives a recording that `log-repair crash-test` can search.
#![no_main]

use stonelog::internals::recorded::Model;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(recording) = log_repair::interpret_recording(data) else { return };
    for model in [Model::Strict, Model::Ext4] {
        let mut states = 0;
        log_repair::passes_each_state(&recording, model, &mut |tree, _| {
            // The command writes each entry below its own directory.
            let stays_inside = |path: &str| path.split('/').all(|name| !["", ".", ".."].contains(&name));
            assert!(tree.iter().all(|entry| stays_inside(&entry.path)), "{tree:?}");
            states += 1;
            states < 8
        });
        assert!(states > 0);
    }
});
