//! Runs the example `device` with kills and a link that fails. The readings must arrive in order.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::example;

/// Starts the device, and returns when it has stored `count` more readings.
fn start(directory: &Path, receiver: &TcpListener, stored: &mut u64, count: u64) -> Child {
    let mut command = Command::new(example("stonelog-examples", "device"));
    command.arg(directory).arg(receiver.local_addr().unwrap().to_string());
    let mut device =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(device.stdout.as_mut().unwrap()).lines();
    for id in *stored..*stored + count {
        writeln!(device.stdin.as_ref().unwrap(), "{id:02000}").unwrap();
        assert_eq!(lines.next().unwrap().unwrap(), format!("stored {id}"));
    }
    *stored += count;
    device
}

/// Adds the readings of one upload that have not come before. The caller may answer.
fn receive(receiver: &TcpListener, arrived: &mut Vec<u64>) -> TcpStream {
    let (link, _) = receiver.accept().unwrap();
    let text = std::io::read_to_string(&link).unwrap_or_default();
    for (id, reading) in
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(' '))
    {
        let id: u64 = id.parse().unwrap();
        assert_eq!(reading, format!("{id:02000}"));
        if !arrived.contains(&id) {
            arrived.push(id);
        }
    }
    link
}

#[test]
fn the_device_uploads_in_order_across_kills_and_outages() {
    let directory = tempfile::tempdir().unwrap();
    let mut stored = 0;
    let mut arrived = Vec::new();
    // The first eight lives get nothing through. That is more than the attempts of a job.
    for life in 0..12 {
        let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut device = start(directory.path(), &receiver, &mut stored, 10);
        let (mut link, _) = receiver.accept().unwrap();
        if life >= 8 {
            drop(link);
            receive(&receiver, &mut arrived).write_all(b"ok").unwrap();
            link = receive(&receiver, &mut arrived);
        }
        device.kill().unwrap();
        device.wait().unwrap();
        drop(link);
    }
    assert!(arrived.len() > 60 && arrived.iter().copied().eq(0..arrived.len() as u64), "{arrived:?}");

    // One upload hangs while 1.2 MB of readings come.
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut device = start(directory.path(), &receiver, &mut stored, 600);
    while arrived.last() != Some(&(stored - 1)) {
        receive(&receiver, &mut arrived).write_all(b"ok").unwrap();
    }
    assert!(device.wait().unwrap().success());
    let stats = stonelog::Queue::open(directory.path()).unwrap().stats().unwrap();
    assert!(arrived.is_sorted() && arrived.ends_with(&Vec::from_iter(stored - 200..stored)), "{arrived:?}");
    assert!(stats.dropped > 0 && arrived.len() as u64 + stats.dropped >= stored, "{stats:?}");
    assert_eq!([stats.waiting, stats.failed], [0, 0]);
}

#[test]
fn a_device_that_has_lost_its_files_sends_another_identity() {
    let directory = tempfile::tempdir().unwrap();
    let first_upload = || {
        let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut device = start(directory.path(), &receiver, &mut 0, 1);
        let upload = std::io::read_to_string(receiver.accept().unwrap().0).unwrap();
        device.kill().unwrap();
        device.wait().unwrap();
        let identity = stonelog::Queue::open(directory.path()).unwrap().identity().unwrap();
        assert_eq!(upload, format!("{identity}\n0 {:02000}\n", 0));
        std::fs::remove_dir_all(directory.path()).unwrap();
        identity
    };
    assert_ne!(first_upload(), first_upload());
}
