//! Tests G10 for repairs. If a full disk has too little space for a repair, the repair returns a
//! clear error and loses no data. Some repairs only mark records as lost. These repairs need no
//! more space than the log has reserved.

use stonelog::Error;
use stonelog::internals::repair::{Basis, plan};

use crate::golden::load;
use crate::mended::{check, contents, repair, session, undo};

#[test]
fn a_repair_without_enough_space_changes_nothing() {
    let disk = load("head-zeroed-sealed");
    disk.set_capacity(Some(disk.used_bytes()));
    let before = contents(&disk);
    let session = session(&disk);
    let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    let error = session.apply(&plan, &[]).unwrap_err();
    assert!(matches!(error, Error::NoSpace { .. }), "{error}");
    assert_eq!(contents(&disk), before);
    assert_eq!(session.pending().unwrap(), None);
    disk.set_capacity(None);
    session.apply(&plan, &[]).unwrap();
}

#[test]
fn a_repair_on_a_full_disk_uses_the_reserved_manifest_space() {
    let disk = load("frame-crc-sealed");
    // When a log is opened, it reserves space for the next MANIFEST. The stored golden logs do not
    // contain this space, so reserve this space here.
    disk.write_file("/log/MANIFEST.next", vec![0; 128 << 10]).unwrap();
    let before = contents(&disk);
    disk.set_capacity(Some(disk.used_bytes()));
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    undo(&disk, &before, "on a full disk");
    let plan = {
        repair(&disk, Basis::Manifest, None).unwrap();
        plan
    };
    disk.set_capacity(None);
    check(&disk, &plan, "on a full disk");
}
