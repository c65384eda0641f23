//! Tests `Tail` in a state that is unreachable through the public API.

use super::*;
use crate::disk::OsDisk;
use crate::format::frame::PayloadChecksum;

#[test]
#[cfg_attr(debug_assertions, should_panic(expected = "there is no active segment"))]
fn an_append_without_an_active_segment_fails() {
    let place = Place {
        disk: Arc::new(OsDisk),
        directory: "log".into(),
        uuid: [0; 16],
        writable: true,
        use_maps: false,
    };
    let mut tail = Tail::new(Arc::new(place), Sizes::of(&crate::Options::new()), 0, 0, Gate::Open);
    let encoded = tail.encode(&[(b"paid", PayloadChecksum::of(b"paid"))], 24, 0);
    assert!(matches!(encoded, Err(Error::Internal { .. })), "{encoded:?}");
}
