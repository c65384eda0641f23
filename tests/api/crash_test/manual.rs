//! The manual shows what its example prints.

use stonelog::Durability;
use stonelog::disk::sim::CrashTest;

const PAGE: &str = include_str!("../../../docs/library/CRASH-TESTS.md");

fn outcome(syncs: bool) -> String {
    let outcome = CrashTest::new().try_run(
        |disk, promises| {
            let log = disk.options().durability(Durability::Manual).open("/orders")?;
            let offset = log.append("paid 42")?;
            if syncs {
                log.sync()?;
            } else {
                log.flush()?;
            }
            promises.push(offset);
            Ok(())
        },
        |disk, promised| {
            let log = disk.options().open("/orders")?;
            for offset in promised {
                assert!(log.offsets().contains(offset), "order {offset} is lost");
            }
            Ok(())
        },
    );
    outcome.map_or_else(|failure| failure.to_string(), |report| report.to_string())
}

#[test]
fn the_manual_has_the_real_output() {
    let page = PAGE.replace('\r', "");
    let failure = outcome(false);
    let (_, story) = failure.split_once("\n\n").unwrap();
    assert!(page.contains(story), "{failure}");
    // The figures change with the engine, so the manual need not follow them.
    let words =
        |text: &str| text.replace(|character: char| character.is_ascii_digit(), "").replace(" of ", "");
    let report = outcome(true);
    assert!(words(&page).contains(&words(&report)), "{report}");
}
