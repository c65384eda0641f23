//! Random damage to any files of one node, and then a repair.

use super::*;
use crate::tests::sized;

/// A frame reaches at most this far beyond the bytes of its records.
const AROUND: usize = 160;

/// Returns what was done.
fn damage(sim: &SimDisk, random: &impl Fn(u64) -> u64, spared: Option<&str>) -> String {
    let is_target = |path: &Path| spared.is_none_or(|spared| !path.to_string_lossy().contains(spared));
    let all: Vec<_> =
        files(sim).into_iter().filter(|(path, bytes)| !bytes.is_empty() && is_target(path)).collect();
    let (path, bytes) = &all[random(all.len() as u64) as usize];
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1;
    let (position, kind) = (random(used), random(6));
    let end = (position + 1 + random(700)).min(bytes.len() as u64);
    match kind {
        0 => sim.flip_bit(path, position, random(8) as u8),
        1 => sim.zero(path, position..end),
        2 => sim.truncate(path, position),
        3 => sim.remove_file(path),
        _ => sim.overwrite(path, position, (position..end).map(|_| random(256) as u8).collect::<Vec<_>>()),
    }
    .unwrap();
    format!("{kind} at {position}..{end} of {}", path.display())
}

#[tokio::test]
async fn no_intact_entry_is_lost_and_no_offset_is_used_twice() {
    let mut nodes = Vec::new();
    for front in [0, 50] {
        nodes.extend(filled(front).await.map(|sim| (front, sim)));
    }
    for seed in 0..sized(12, 3000) {
        let (front, whole) = &nodes[seed as usize % nodes.len()];
        let (sim, dice) = (whole.fork(), SimDisk::new(seed));
        let random = |below: u64| dice.random() % below;
        // Without its witness, nothing shows that a log has lost its end.
        let spared = (seed % 3 > 0).then_some("witness");
        let done: Vec<String> = (0..=seed % 3).map(|_| damage(&sim, &random, spared)).collect();
        let is_intact = |first: &u64| {
            let (path, start) = find(whole, &record(*first)).unwrap();
            let (old, new) = (whole.read_file(&path).unwrap(), sim.read_file(&path).unwrap_or_default());
            let frame = start - AROUND..(start + BATCH as usize * 80 + AROUND).min(old.len());
            // Without a MANIFEST, only its first sectors say where a store belongs.
            let has_place = sim.read_file("/node/logs/orders/MANIFEST")
                == whole.read_file("/node/logs/orders/MANIFEST")
                || old.get(..1024) == new.get(..1024);
            old.get(frame.clone()) == new.get(frame) && has_place
        };
        let intact: Vec<u64> = (*front..RECORDS).step_by(BATCH as usize).filter(is_intact).collect();

        let context = format!("seed {seed}, {done:?}");
        let report =
            offline::repair(&disk(&sim), &accept()).unwrap_or_else(|error| panic!("{context}: {error}"));
        let context = format!("{context}\n{report}");
        assert!(!report.is_damaged && !repair(&sim, &plan()).is_damaged, "{context}");
        let node = Node::start(config(&sim)).await.expect(&context);
        let log = orders(&node).await;
        for offset in *front..RECORDS {
            let is_reported =
                report.lost.get("orders").is_some_and(|all| all.iter().any(|it| it.contains(&offset)));
            match log.read(offset).await {
                Ok(read) => assert!(read.bytes == record(offset) && !is_reported, "{offset}: {context}"),
                Err(Error::Lost { .. } | Error::OutOfRange { .. }) => {
                    assert!(
                        is_reported && !intact.contains(&(offset - offset % BATCH)),
                        "{offset}: {context}"
                    );
                }
                Err(error) => panic!("{offset}: {error}: {context}"),
            }
        }
        assert!(log.append(b"new").await.expect(&context) >= RECORDS, "{context}");
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn garbage_in_a_lock_file_stops_no_repair() {
    let lock = "/node/logs/orders/LOCK";
    for whole in filled(0).await {
        for (length, has_manifest) in [(20, true), (2000, true), (20, false)] {
            let sim = whole.fork();
            let file =
                stonelog::disk::Disk::open(&sim, lock.as_ref(), stonelog::disk::OpenMode::ReadWrite).unwrap();
            stonelog::disk::write_all_at(&*file, &vec![0xff; length], 0).unwrap();
            drop(file);
            if !has_manifest {
                sim.remove_file("/node/logs/orders/MANIFEST").unwrap();
            }
            let report = repair(&sim, &accept());
            assert_eq!(report.is_changed, !has_manifest, "{report}");
            assert!(!report.is_damaged && !repair(&sim, &plan()).is_damaged, "{report}");
            let node = Node::start(config(&sim)).await.unwrap();
            let log = orders(&node).await;
            for offset in 0..RECORDS {
                assert_eq!(log.read(offset).await.unwrap().bytes, record(offset));
            }
            node.shutdown().await.unwrap();
        }
    }
}

also_with_journal! {
    no_intact_entry_is_lost_and_no_offset_is_used_twice,
    garbage_in_a_lock_file_stops_no_repair,
}
