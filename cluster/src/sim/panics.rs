//! Notices a panic in any task of a simulation.
//!
//! The runtime catches such a panic, and the node starts the log again. So a run can end well
//! although a task has panicked. All tasks of a run share one thread, which tells the runs apart.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `work`. Returns the first panic on this thread that was caught meanwhile.
pub(super) fn forbid<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = FIRST.try_with(|first| _ = first.borrow_mut().get_or_insert_with(|| panic.to_string()));
            usual(panic);
        }));
    });
    FIRST.take();
    let result = work();
    FIRST.take().map_or(Ok(result), |panic| Err(format!("a task {panic}")))
}

#[test]
fn a_panic_in_a_task_fails_the_run() {
    let outcome = super::try_seeded(1, async { tokio::spawn(async { panic!("on purpose") }).await.is_err() });
    assert!(outcome.unwrap_err().contains("on purpose"));
    assert_eq!(super::try_seeded(1, async { 7 }), Ok(7));
}
