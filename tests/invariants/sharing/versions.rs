//! A client of a later or an earlier version of the protocol meets this owner.

use std::path::Path;
use std::sync::Arc;

use stonelog::Options;
use stonelog::internals::host::Socket;
use testkit::DIRECTORY;

use super::machine::Machine;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

struct Client<'a>(&'a Machine, Arc<dyn Socket>);

impl Client<'_> {
    fn connect(machine: &Machine) -> Client<'_> {
        let host = machine.spawn().sharing_host(Path::new(DIRECTORY)).unwrap().unwrap();
        Client(machine, host.connect().unwrap().unwrap())
    }

    /// Sends a frame. Returns those that come back.
    fn exchange(&self, fields: &[&[u8]]) -> Vec<Vec<u8>> {
        self.1.write(&sized(&fields.concat())).unwrap();
        self.0.pass(200);
        let mut byte = [0];
        let mut bytes = std::iter::from_fn(|| (self.1.read(&mut byte).ok()? == 1).then_some(byte[0]));
        let frame = || {
            let length = u32::from_le_bytes([bytes.next()?, bytes.next()?, bytes.next()?, bytes.next()?]);
            Some(bytes.by_ref().take(length as usize).collect())
        };
        std::iter::from_fn(frame).collect()
    }

    fn greet(&self, version: u8, role: &str, greeting: &[u8]) -> Vec<Vec<u8>> {
        self.exchange(&[
            b"\x01STONESHR",
            &[version, 0, 0, 0],
            &sized(role.as_bytes()),
            &[7; 4],
            &sized(greeting),
        ])
    }

    fn call(&self, body: &[u8]) -> Vec<u8> {
        self.exchange(&[&[2], &[0; 11], &sized(body)]).pop().unwrap()
    }
}

fn check_later_client(machine: &Machine, role: &str, known_call: &[u8]) {
    let client = Client::connect(machine);
    // No jobs, no known settings, no supervisor, and then fields of the later version.
    let greeting = [&[0; 13][..], &sized(&[0; 54]), &[0; 22], &[7; 100]].concat();
    assert!(client.greet(200, role, &greeting).contains(&vec![12, 2, 0, 0, 0]));
    let failure = client.call(&[200, 1, 2, 3]);
    assert!(failure[0] == 7 && String::from_utf8_lossy(&failure).contains("Upgrade"), "{failure:?}");
    assert_eq!(client.call(known_call)[0], 6);
}

#[test]
fn a_later_client_gets_this_version_and_an_answer_to_an_unknown_call() {
    let machine = Machine::new(1);
    let _owner = machine.open();
    check_later_client(&machine, "a queue", &[16]);

    let machine = Machine::new(1);
    let _owner = Options::new().disk(machine.spawn()).open_appender(DIRECTORY).unwrap();
    check_later_client(&machine, "a log", &[0; 13]);
}

fn check_refusal(machine: &Machine, role: &str, greeting: &[u8]) {
    // A client of release 0.1.9 that has expected an old owner greets again after exactly these words.
    let why = b"it has a newer format than this release can read. Upgrade Stonelog in this program";
    let client = Client::connect(machine);
    assert_eq!(client.greet(1, role, greeting), [[&[5], &sized(why)[..]].concat()]);
    assert_eq!(client.1.read(&mut [0]).unwrap(), 0, "the connection has ended");
}

#[test]
fn a_client_of_protocol_1_is_told_to_upgrade() {
    let machine = Machine::new(1);
    let owner = machine.open();
    check_refusal(&machine, "a queue", &[0; 5]);
    assert_eq!(owner.push("job").unwrap(), 0);

    let machine = Machine::new(1);
    let owner = Options::new().disk(machine.spawn()).open_appender(DIRECTORY).unwrap();
    check_refusal(&machine, "a log", &[]);
    assert_eq!(owner.append("record").unwrap(), 0);
}
