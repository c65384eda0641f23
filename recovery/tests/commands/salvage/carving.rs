//! Tests `salvage --carve`. The command finds records in disk images, in pieces of stores, and in
//! files that contain several stores.

use super::*;

fn noise(bytes: usize, salt: u8) -> Vec<u8> {
    (0..bytes as u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8 ^ salt).collect()
}

/// Writes all stores into one file, in mixed order and with other bytes between them.
fn concatenation(bench: &Bench, with_heads: bool) -> Vec<u8> {
    let mut stores = bench.stores();
    stores.reverse();
    let half = stores.len() / 2;
    stores.rotate_left(half);
    let mut image = noise(4096 + 8, 1);
    for (number, store) in stores.iter().enumerate() {
        let mut bytes = fs::read(store).unwrap();
        if !with_heads {
            bytes[..512].fill(0);
        }
        image.extend(bytes);
        image.extend(noise(number % 5 * 1000 / 8 * 8, number as u8));
    }
    image
}

#[test]
fn a_concatenation_of_stores() {
    for (bench, with_heads) in
        [(Bench::closed(300), true), (Bench::killed(300), true), (Bench::closed(300), false)]
    {
        let image = bench.directory.with_file_name("image");
        fs::write(&image, concatenation(&bench, with_heads)).unwrap();
        let salvaged = salvage(&image, &["--carve"]);
        assert_eq!(salvaged.code, 4, "what the manifest knew stays unknown");
        salvaged.holds_exactly(0..300);
        assert!(salvaged.missing().is_empty() && salvaged.report["unplaced"].is_null());
    }
}

#[test]
fn a_directory_of_pieces() {
    let bench = Bench::closed(300);
    let pieces = bench.directory.with_file_name("pieces");
    fs::create_dir_all(pieces.join("lost+found")).unwrap();
    for (number, store) in bench.stores().iter().enumerate() {
        fs::copy(store, pieces.join("lost+found").join(format!("#{}", number * 77))).unwrap();
    }
    fs::write(pieces.join("notes.txt"), b"an operator was here").unwrap();
    fs::copy(bench.path("MANIFEST"), pieces.join("MANIFEST")).unwrap();
    let salvaged = salvage(&pieces, &["--carve"]);
    salvaged.holds_exactly(0..300);
    // `salvage` does not mistake the entries of a MANIFEST for records.
    assert!(salvaged.report["unplaced"].is_null(), "{:#}", salvaged.report);
}

/// An image can contain two logs. `salvage` copies the records of one log, and reports the other
/// log.
#[test]
fn pieces_of_another_log_are_kept_apart() {
    let (bench, other) = (Bench::closed(300), Bench::closed(40));
    let image = bench.directory.with_file_name("image");
    fs::write(&image, [concatenation(&other, true), concatenation(&bench, true)].concat()).unwrap();
    let salvaged = salvage(&image, &["--carve"]);
    salvaged.holds_exactly(0..300);
    assert_eq!(salvaged.unplaced().into_values().collect::<BTreeSet<_>>(), (0..40).map(payload).collect());
    let uuid = uuid_of(&other);
    assert!(salvaged.report["notes"][0].as_str().unwrap().contains(&uuid), "{:#}", salvaged.report);
    salvage(&image, &["--carve", "--uuid", &uuid]).holds_exactly(0..40);
}

fn uuid_of(bench: &Bench) -> String {
    let stat = crate::support::run(&["stat", bench.directory.to_str().unwrap(), "--json"]);
    serde_json::from_str::<Value>(&stat.stdout).unwrap()["uuid"].as_str().unwrap().to_string()
}

/// The image is an ext4 filesystem that contains a log.
#[test]
#[cfg(target_os = "linux")]
fn an_image_of_a_filesystem() {
    if testkit::skips_slow_test() {
        return;
    }
    let bench = Bench::closed(3000);
    let image = bench.directory.with_file_name("ext4");
    fs::write(&image, []).unwrap();
    fs::OpenOptions::new().write(true).open(&image).unwrap().set_len(16 << 20).unwrap();
    let made = std::process::Command::new("mkfs.ext4")
        .args(["-q", "-F", "-d", bench.directory.to_str().unwrap(), image.to_str().unwrap()])
        .output();
    match made {
        Ok(made) if made.status.success() => {}
        made => return testkit::skip("mkfs.ext4", format!("with -d: {made:?}")),
    }
    let salvaged = salvage(&image, &["--carve"]);
    salvaged.holds_exactly(0..3000);
    assert!(salvaged.report["unplaced"].is_null(), "{:#}", salvaged.report);
}
