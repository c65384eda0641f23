//! The bounds that the disk sets for any server.

use std::fs::File;
use std::io::{Read, Write};
use std::time::Instant;

use anyhow::Result;

use super::Figures;
use crate::options::Options;
use crate::payload::event;
use crate::system::{evict, in_threads, sync_filesystem};

pub fn measure(options: &Options) -> Result<Figures> {
    let home = tempfile::Builder::new().prefix("kafka-bench-").tempdir_in(&options.directory)?;
    // Returns the MB/s of so many threads, of which each appends to its own file and syncs each write.
    let write = |threads: usize, bytes: usize| {
        let (block, begun) = (event(0, bytes), Instant::now());
        let written = in_threads((0..threads).collect(), |thread| {
            let (mut file, mut written) =
                (File::create(home.path().join(format!("{threads}-{bytes}-{thread}")))?, 0);
            while written == 0
                || begun.elapsed().as_secs_f64() < options.seconds / 2.0 && written < options.bytes / threads
            {
                file.write_all(&block)?;
                file.sync_data()?;
                written += bytes;
            }
            Ok(written)
        })?;
        anyhow::Ok(written.iter().sum::<usize>() as f64 / 1e6 / begun.elapsed().as_secs_f64())
    };
    let mut figures = vec![
        ("syncs/s".into(), write(1, 16 << 10)? * 1e6 / 16384.0),
        ("write MB/s".into(), write(1, 16 << 20)?),
        ("parallel write MB/s".into(), write(4, 4 << 20)?),
    ];
    evict(home.path(), &[])?;
    let mut file = File::open(home.path().join(format!("1-{}-0", 16 << 20)))?;
    let (mut block, begun) = (vec![0; 1 << 20], Instant::now());
    while file.read(&mut block)? > 0 {}
    figures.push(("read MB/s".into(), file.metadata()?.len() as f64 / 1e6 / begun.elapsed().as_secs_f64()));
    drop((file, home));
    sync_filesystem(&options.directory)?;
    Ok(figures)
}
