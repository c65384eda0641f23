//! Random system calls, with the kernel as the judge: the command compares its recording with the real files.

use testkit::search;

use super::Desk;

#[test]
fn the_recording_explains_any_sequence_of_calls() {
    let Some(desk) = Desk::new() else { return };
    desk.write("calls.py", include_str!("random_calls.py"));
    search::seeds(0..3, |seed| {
        let report =
            desk.report(&["--budget", "0.3"], "true", &["python3", "-S", "calls.py", &seed.to_string()]);
        assert_eq!(report["passed"], true);
        assert_eq!(report["changed_outside"], serde_json::json!([]));
    });
}
