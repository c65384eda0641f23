//! `plan` offers a guess, and `repair` uses it only if the operator names it.

use std::fs;
use std::path::Path;

use stonelog::{Error, Log};
use testkit::misleading;

use crate::support::practice::{Practice, contents, payload};
use crate::support::{Ran, run};

/// The commands that a plan prints, each as its arguments.
fn commands(plan: &Ran) -> Vec<Vec<&str>> {
    let commands = plan.stdout.split("\n  log-repair ").skip(1);
    let until_next_text = commands.map(|text| text.split("\nTo ").next().unwrap());
    until_next_text.map(|text| text.split_whitespace().filter(|word| *word != "\\").collect()).collect()
}

fn zero_a_sector(directory: &Path) {
    let store = directory.join("0000000000000001.store");
    let mut bytes = fs::read(&store).unwrap();
    let sector = misleading::sector_in(&bytes).unwrap();
    bytes[sector.start as usize..sector.end as usize].fill(0);
    fs::write(store, bytes).unwrap();
}

#[test]
fn a_zeroed_sector_that_looks_like_a_flipped_bit_is_not_corrected_without_consent() {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("log");
    let shown = directory.to_str().unwrap();
    let log = Log::open(&directory).unwrap();
    log.append_batch([b"first".to_vec(), misleading::record(), b"third".to_vec()]).unwrap();
    log.close().unwrap();
    zero_a_sector(&directory);

    let before = contents(&directory);
    let refused = run(&["repair", shown, "--apply"]);
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(contents(&directory) == before);
    assert!(refused.stdout.contains("1 in 17886"), "{refused:?}");
    let [guessing, giving_up] = commands(&refused).try_into().unwrap();
    assert_eq!(guessing, ["repair", shown, "--accept-guess", "1", "--apply"]);

    assert_eq!(run(&giving_up).code, 1);
    assert!(matches!(Log::open(&directory).unwrap().read(1), Err(Error::Lost { .. })));
}

#[test]
fn the_printed_command_accepts_the_guesses_and_the_other_losses() {
    for kind in ["flipped-bits", "exchanged-blocks", "many"] {
        let practice = Practice::new(kind);
        let plan = practice.run("plan", &[]);
        let guessing = commands(&plan).remove(0);
        assert!(guessing.contains(&"--accept-guess"), "{kind}: {plan:?}");
        assert_eq!(run(&guessing).code, 1, "{kind}: {plan:?}");
    }
}

#[test]
fn a_record_that_was_given_up_can_still_be_guessed() {
    let practice = Practice::new("flipped-byte");
    let mistyped = practice.run("repair", &["--apply", "--accept-guess", "18"]);
    assert!(mistyped.code == 4 && mistyped.stdout.contains("no guess for record 18"), "{mistyped:?}");
    assert_eq!(practice.run("repair", &["--apply", "--accept-loss", "17..18"]).code, 1);
    Log::open(&practice.directory).unwrap().append("and on").unwrap();

    let ran = practice.run("repair", &["--apply", "--accept-guess", "17"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert_eq!(practice.run("check", &[]).code, 0);
    assert_eq!(*Log::open(&practice.directory).unwrap().read(17).unwrap(), *payload(17));
}
