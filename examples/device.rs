//! A device buffers its readings, and uploads them in order over a link that fails.
//!
//! ```text
//! sensor | cargo run --release --example device -- DIRECTORY HOST:PORT
//! ```
//!
//! Each line of the input is a reading. An upload is one connection, with the queue's identity in its first
//! line, and a line "ID READING" for each reading. The receiver answers "ok". After a failure or a crash, readings
//! can come twice, so it skips the ids that it has for this identity.

use std::io::{self, BufRead, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use stonelog::{AutoRepair, Job, Queue, QueueOptions, WhenFull};

const PAUSE: Duration = Duration::from_millis(200);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, address] = arguments.as_slice() else {
        return Err("usage: device DIRECTORY HOST:PORT".into());
    };
    let queue = QueueOptions::new()
        .max_bytes(1 << 20, WhenFull::DropOldest) // in a long outage, the oldest readings give way
        .auto_repair(AutoRepair::AcceptLoss) // nobody can repair this device, so it must go on
        .open(directory)?;
    let for_sensor = queue.clone();
    let sensor = std::thread::spawn(move || store_readings(&for_sensor));

    while !sensor.is_finished() || queue.stats()?.waiting > 0 {
        let readings = queue.borrow_batch(500, 32 << 10, PAUSE)?;
        if readings.is_empty() {
            continue;
        }
        // If the queue has lost its files, the ids begin at 0 again, and the identity changes.
        match upload(address, &queue.identity()?, &readings) {
            Ok(()) => queue.ack_batch(readings)?,
            Err(error) => {
                eprintln!("the upload to {address} has failed, and is tried again: {error}");
                drop(readings); // they return to their places, as they would after a crash
                std::thread::sleep(PAUSE);
            }
        }
    }
    sensor.join().expect("it does not panic")?;
    Ok(queue.close()?)
}

fn store_readings(queue: &Queue) -> io::Result<()> {
    for reading in io::stdin().lock().split(b'\n') {
        println!("stored {}", queue.push(reading?)?);
    }
    Ok(())
}

fn upload(address: &str, identity: &str, readings: &[Job]) -> io::Result<()> {
    let line = |reading: &Job| [format!("{} ", reading.id()).as_bytes(), reading, b"\n"].concat();
    let mut link = TcpStream::connect(address)?;
    link.set_read_timeout(Some(Duration::from_secs(60)))?;
    link.set_write_timeout(Some(Duration::from_secs(60)))?;
    writeln!(link, "{identity}")?;
    link.write_all(&readings.iter().flat_map(line).collect::<Vec<u8>>())?;
    link.shutdown(Shutdown::Write)?;
    let mut answer = [0; 2];
    link.read_exact(&mut answer)?;
    if &answer == b"ok" { Ok(()) } else { Err(io::Error::other("the receiver has refused the readings")) }
}
