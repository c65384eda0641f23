//! Streams on the real disk, with tokio and with the threads that write their index.

use stonelog::{Error, Options, Streams};

const TASKS: u64 = 16;
const APPENDS: u64 = 60;

/// Each event holds its own version.
async fn count(streams: Streams, stream: String) {
    let mut version = streams.version_async(&stream).await.unwrap();
    for _ in 0..APPENDS {
        while let Err(error) = streams.append_async(&stream, version, [(version + 1).to_le_bytes()]).await {
            let Error::UnexpectedVersion { version: real, .. } = error else { panic!("{error}") };
            version = real;
        }
        version += 1;
    }
}

#[test]
fn tasks_compete_for_streams_while_another_follows_them() {
    let directory = tempfile::tempdir().unwrap();
    let streams = Options::new().segment_bytes(32 << 10).open_streams(&directory).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut follower = streams.follow(0);
        let start = |number| tokio::spawn(count(streams.clone(), format!("s{}", number % 4)));
        let tasks = Vec::from_iter((0..TASKS).map(start));
        for offset in 0..TASKS * APPENDS {
            assert_eq!(follower.next().await.unwrap().unwrap().offset(), offset);
        }
        for task in tasks {
            task.await.unwrap();
        }
    });
    streams.close().unwrap();

    let streams = Streams::open(&directory).unwrap();
    assert!(directory.path().join("streams").read_dir().unwrap().count() > 0);
    for name in ["s0", "s1", "s2", "s3"] {
        let stored =
            streams.read(name, ..).map(|event| u64::from_le_bytes(event.unwrap()[..].try_into().unwrap()));
        assert!(stored.eq(1..=TASKS * APPENDS / 4));
    }
}
