//! Starts and stops servers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Output};

pub use nodekit::{PATIENCE, until};
use nodekit::{Process, Signal};
use tempfile::TempDir;

use crate::ports::addresses;

pub fn stonelogd() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
    command.env("STONELOGD_GROUP_INITIAL_REBALANCE_DELAY_MS", "0");
    command
}

pub struct Server {
    pub address: String,
    /// The address for peers.
    pub peer: String,
    pub home: TempDir,
    /// The flags after the id and the two addresses.
    pub flags: Vec<String>,
    id: usize,
    process: Option<Process>,
}

impl Server {
    /// A server that is not started yet.
    pub fn new(id: usize, flags: &[&str]) -> Server {
        let [address, peer] = addresses(2).try_into().unwrap();
        let home = tempfile::tempdir().unwrap();
        let flags = flags.iter().map(|flag| flag.to_string()).collect();
        Server { address, peer, home, flags, id, process: None }
    }

    /// The servers of a cluster that is not started yet.
    pub fn planned(count: usize, more: &[&str]) -> Vec<Server> {
        let mut servers: Vec<Server> = (1..=count).map(|id| Server::new(id, more)).collect();
        let peers = servers.iter().map(|server| &*server.peer).collect::<Vec<_>>().join(",");
        servers.iter_mut().for_each(|server| server.flags.extend(["--peers".to_string(), peers.clone()]));
        servers
    }

    pub fn cluster(count: usize, more: &[&str]) -> Vec<Server> {
        let mut servers = Server::planned(count, more);
        servers.iter_mut().for_each(Server::start);
        servers.iter().for_each(Server::wait);
        servers
    }

    pub fn alone(more: &[&str]) -> Server {
        Server::cluster(1, more).remove(0)
    }

    pub fn start(&mut self) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
        command.args(["--id", &self.id.to_string(), "--listen", &self.address, "--peer-listen", &self.peer]);
        // Other programs may have filled most of the disk.
        command.env("STONELOGD_DISK_WARNING_PERCENT", "100");
        let messages = std::fs::File::create(self.path("messages")).unwrap();
        self.process =
            Some(Process::start(command.args(&self.flags).current_dir(&self.home).stderr(messages)));
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// What the server has printed since its last start.
    pub fn messages(&self) -> String {
        std::fs::read_to_string(self.path("messages")).unwrap_or_default()
    }

    pub fn lines_with(&self, words: &str) -> Vec<String> {
        self.messages().lines().filter(|line| line.contains(words)).map(String::from).collect()
    }

    /// The warnings and errors, without those that a very busy machine causes.
    pub fn warnings(&self) -> Vec<String> {
        let of_load = ["timed out", "no majority", "waits for the registry", "no progress", "new address"];
        let all = [" WARN ", " ERROR "].into_iter().flat_map(|level| self.lines_with(level));
        all.filter(|line| !of_load.iter().any(|words| line.contains(words))).collect()
    }

    /// Waits for a line with these words, and returns it.
    pub fn says(&self, words: &str) -> String {
        until(&format!("node {} says {words:?}", self.id), || self.lines_with(words).pop())
    }

    /// Runs a command against this server, such as `status`.
    pub fn command(&self, arguments: &[&str]) -> Output {
        stonelogd().args(arguments).args(["--server", &self.address]).output().unwrap()
    }

    /// The status code of a page.
    pub fn code(&self, path: &str) -> Option<u16> {
        self.http(&format!("GET {path}"), "")?.get(9..12)?.parse().ok()
    }

    pub fn answers(&self, path: &str, code: u16) {
        until(&format!("{path} of node {} gives {code}", self.id), || {
            self.code(path).filter(|it| *it == code)
        });
    }

    pub fn wait(&self) {
        until("the server is healthy", || self.http("GET /health", "")?.ends_with("\nok\n").then_some(()));
    }

    /// Returns the whole answer.
    pub fn http(&self, request: &str, headers: &str) -> Option<String> {
        let (mut socket, mut answer) = (TcpStream::connect(&self.address).ok()?, String::new());
        socket.set_read_timeout(Some(PATIENCE)).ok()?;
        socket
            .write_all(format!("{request} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n").as_bytes())
            .ok()?;
        socket.read_to_string(&mut answer).ok().map(|_| answer)
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal);
    }

    /// Whether the server has ended without an error. `None` while it runs.
    pub fn outcome(&mut self) -> Option<bool> {
        let status = self.process.as_mut().unwrap().outcome()?;
        self.process = None;
        Some(status.success())
    }

    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
        assert!(until("the server ends", || self.outcome()));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("node {}:\n{}", self.id, self.messages());
        }
    }
}
