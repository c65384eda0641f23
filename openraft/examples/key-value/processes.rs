//! Starts and kills the three nodes, and is their client.
//!
//! Invariant: a node that ends without a kill is an error.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

pub const IDS: [u64; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_secs(120);

pub fn address_file(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("{id}.address"))
}

fn call(directory: &Path, id: u64, request: &Value) -> io::Result<Value> {
    let mut stream = TcpStream::connect(std::fs::read_to_string(address_file(directory, id))?)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(format!("{request}\n").as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    serde_json::from_str::<Result<Value, String>>(&line)?.map_err(io::Error::other)
}

/// Offers a value to each node. Returns the one that has committed it, which is the leader.
pub fn try_put(directory: &Path, key: &str, value: &str) -> Option<u64> {
    let request = json!({ "Put": { "key": key, "value": value } });
    IDS.into_iter().find(|id| call(directory, *id, &request).is_ok())
}

/// Asks the node `id` for the current value of `key`. Only the leader answers without an error.
pub fn try_get(directory: &Path, id: u64, key: &str) -> io::Result<Option<String>> {
    Ok(serde_json::from_value(call(directory, id, &json!({ "Get": key }))?)?)
}

pub struct Processes {
    program: PathBuf,
    arguments: Vec<String>,
    directory: PathBuf,
    running: BTreeMap<u64, Child>,
}

impl Processes {
    /// Each node gets `arguments`, and then the directory and its id.
    pub fn start(program: &Path, arguments: &[&str], directory: &Path) -> io::Result<Processes> {
        let mut nodes = Processes {
            program: program.into(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            directory: directory.into(),
            running: BTreeMap::new(),
        };
        IDS.into_iter().try_for_each(|id| nodes.revive(id))?;
        Ok(nodes)
    }

    /// Starts a node, unless it runs.
    pub fn revive(&mut self, id: u64) -> io::Result<()> {
        if !self.running.contains_key(&id) {
            let mut command = Command::new(&self.program);
            command.args(&self.arguments).arg(&self.directory).arg(id.to_string());
            self.running.insert(id, command.stdout(Stdio::null()).spawn()?);
        }
        Ok(())
    }

    pub fn kill(&mut self, id: u64) -> io::Result<()> {
        self.check()?;
        let Some(mut child) = self.running.remove(&id) else { return Ok(()) };
        child.kill()?;
        child.wait()?;
        // Another program could get the port.
        match std::fs::remove_file(address_file(&self.directory, id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Returns the leader that has committed the value.
    pub fn put(&mut self, key: &str, value: &str) -> io::Result<u64> {
        self.wait_for(&format!("a commit of {key}"), |directory| try_put(directory, key, value))
    }

    pub fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        let ask = |directory: &Path| IDS.into_iter().find_map(|id| try_get(directory, id, key).ok());
        self.wait_for(&format!("a read of {key}"), ask)
    }

    /// Waits until the node `id` has applied `key`, and returns all its values.
    pub fn values_with(&mut self, id: u64, key: &str) -> io::Result<BTreeMap<String, String>> {
        let ask = |directory: &Path| call(directory, id, &json!("Values")).ok();
        let values = self.wait_for(&format!("{key} on node {id}"), |directory| {
            ask(directory).filter(|values| values.get(key).is_some())
        });
        Ok(serde_json::from_value(values?)?)
    }

    fn wait_for<T>(&mut self, what: &str, attempt: impl Fn(&Path) -> Option<T>) -> io::Result<T> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            self.check()?;
            if let Some(found) = attempt(&self.directory) {
                return Ok(found);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err(io::Error::other(format!("waited {PATIENCE:?} for {what}")))
    }

    fn check(&mut self) -> io::Result<()> {
        for (id, child) in &mut self.running {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("node {id} has ended by itself, with {status}")));
            }
        }
        Ok(())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            // An error means that the node has already ended.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
