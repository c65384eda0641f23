//! Starts and stops servers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::ports::addresses;

/// The time limit of everything that must succeed. It only prevents a hang.
pub const PATIENCE: Duration = Duration::from_secs(120);

pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begun.elapsed() < PATIENCE, "it never happened that {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

pub fn stonelogd() -> Command {
    Command::new(env!("CARGO_BIN_EXE_stonelogd"))
}

pub struct Server {
    pub address: String,
    pub home: TempDir,
    flags: Vec<String>,
    child: Option<Child>,
}

impl Server {
    pub fn cluster(count: usize, more: &[&str]) -> Vec<Server> {
        let (clients, peers) = (addresses(count), addresses(count));
        let server = |index: usize| {
            let (id, all) = ((index + 1).to_string(), peers.join(","));
            let flags =
                ["--id", &id, "--listen", &clients[index], "--peer-listen", &peers[index], "--peers", &all];
            let flags = flags.iter().chain(more).map(|flag| flag.to_string()).collect();
            Server { address: clients[index].clone(), home: tempfile::tempdir().unwrap(), flags, child: None }
        };
        let mut servers: Vec<Server> = (0..count).map(server).collect();
        servers.iter_mut().for_each(Server::start);
        servers.iter().for_each(Server::wait);
        servers
    }

    pub fn alone(more: &[&str]) -> Server {
        Server::cluster(1, more).remove(0)
    }

    pub fn start(&mut self) {
        let mut command = stonelogd();
        command.args(&self.flags).current_dir(self.home.path()).env("STONELOGD_LOG_LEVEL", "error");
        self.child = Some(command.spawn().unwrap());
    }

    pub fn wait(&self) {
        until("the server is healthy", || self.http("GET /health", "")?.ends_with("\nok\n").then_some(()));
    }

    /// Returns the whole answer.
    pub fn http(&self, request: &str, headers: &str) -> Option<String> {
        let (mut socket, mut answer) = (TcpStream::connect(&self.address).ok()?, String::new());
        socket.set_read_timeout(Some(PATIENCE)).ok()?;
        socket.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n").as_bytes()).ok()?;
        socket.read_to_string(&mut answer).ok().map(|_| answer)
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
    }

    pub fn terminate(&mut self) {
        let mut child = self.child.take().unwrap();
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
