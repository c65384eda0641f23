//! A block device on which one flush fails. After the failure, the device works again.
//!
//! The device is a loop device over a file. This process serves the file through FUSE. So each
//! flush of the device reaches this process as an fsync of the file. `dm-flakey` in the kernel can
//! also make a flush fail, but not every kernel has `dm-flakey`.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::filesystem::succeeds;

const HEADER: usize = 40;
const MOST_WRITTEN: u32 = 128 << 10;
const EIO: i32 = 5;
const ENOSYS: i32 = 38;

/// The bytes of the device, and a countdown to the flush that will fail.
#[derive(Default)]
struct Medium {
    bytes: Mutex<Vec<u8>>,
    fail_in: AtomicU32,
}

/// A block device on which a chosen flush fails. Dropping the device unmounts its backing file.
pub struct FailingDevice {
    medium: Arc<Medium>,
    file: PathBuf,
    server: Option<JoinHandle<()>>,
}

impl FailingDevice {
    /// Serves `bytes` as the content of `file`. The file must exist, because FUSE mounts its own
    /// file over it.
    pub fn serve(bytes: Vec<u8>, file: &Path) -> Result<FailingDevice, String> {
        let fuse = File::options().read(true).write(true).open("/dev/fuse");
        let fuse = fuse.map_err(|error| format!("/dev/fuse: {error}"))?;
        // The command `mount` gets the FUSE connection as its standard input.
        let mut mount = Command::new("mount");
        mount.args(["-i", "-t", "fuse", "-o", "fd=0,rootmode=100600,user_id=0,group_id=0", "failing"]);
        mount.arg(file).stdin(Stdio::from(fuse.try_clone().unwrap()));
        let medium = Arc::new(Medium { bytes: Mutex::new(bytes), ..Medium::default() });
        // Mount the file first. Before the mount, there is nothing to read from the connection.
        succeeds(&mut mount)?;
        let served = medium.clone();
        let server = std::thread::spawn(move || serve(fuse, &served));
        Ok(FailingDevice { medium, file: file.to_path_buf(), server: Some(server) })
    }

    /// Makes one of the next flushes fail. `nth` is the number of this flush. The next flush has
    /// the number 1.
    pub fn fail_flush(&self, nth: u32) {
        self.medium.fail_in.store(nth, Ordering::SeqCst);
    }

    /// Replaces the bytes of the device. Nothing may use the device during this call.
    pub fn replace(&self, bytes: &[u8]) {
        let mut held = self.medium.bytes.lock().unwrap();
        held.clear();
        held.extend_from_slice(bytes);
    }
}

impl Drop for FailingDevice {
    fn drop(&mut self) {
        // After a failed test, the file may still be in use. With `-f`, the kernel ends the FUSE
        // connection anyway. Then the server thread ends too.
        let _ = Command::new("umount").args(["-i", "-f"]).arg(&self.file).status();
        if let Some(server) = self.server.take() {
            let _ = server.join();
        }
    }
}

fn number<const N: usize>(request: &[u8], at: usize) -> [u8; N] {
    *request[at..].first_chunk().unwrap()
}

/// Answers requests until the file is unmounted.
fn serve(mut fuse: File, medium: &Medium) {
    let mut buffer = vec![0; MOST_WRITTEN as usize + 64 * 1024];
    while let Ok(length) = fuse.read(&mut buffer) {
        let request = &buffer[..length];
        let operation = u32::from_ne_bytes(number(request, 4));
        let unique: [u8; 8] = number(request, 8);
        let (error, body) = match answer(operation, &request[HEADER..], medium) {
            Ok(Some(body)) => (0, body),
            Ok(None) => continue,
            Err(error) => (-error, Vec::new()),
        };
        let length = 16 + body.len() as u32;
        let reply = [&length.to_ne_bytes()[..], &error.to_ne_bytes(), &unique, &body].concat();
        // This write fails only if the kernel has cancelled the request. Then the error does not
        // matter.
        let _ = fuse.write(&reply);
    }
}

/// Returns the body of the answer to a request. Returns `None` if the request needs no answer.
fn answer(operation: u32, body: &[u8], medium: &Medium) -> Result<Option<Vec<u8>>, i32> {
    let position = || u64::from_ne_bytes(number(body, 8)) as usize;
    let size = || u32::from_ne_bytes(number(body, 16)) as usize;
    Ok(Some(match operation {
        // The FUSE requests FORGET, INTERRUPT and BATCH_FORGET need no answer.
        2 | 36 | 42 => return Ok(None),
        // The FUSE request INIT. The answer contains the protocol version 7.31, and allows large
        // writes.
        26 => {
            let mut out = [7u32, 31, 0, 1 << 5, 0, MOST_WRITTEN, 1].map(u32::to_ne_bytes).concat();
            out.resize(64, 0);
            out
        }
        // The FUSE requests GETATTR and SETATTR.
        3 | 4 => {
            let size = medium.bytes.lock().unwrap().len() as u64;
            let mut out = [0, 0, 1, size, size / 512, 0, 0, 0].map(u64::to_ne_bytes).concat();
            // The attributes of a regular file: its times, mode, number of links, owner, device,
            // block size and flags.
            out.extend([0, 0, 0, 0o100_600, 1, 0, 0, 0, 4096, 0u32].map(u32::to_ne_bytes).concat());
            out
        }
        // The FUSE request OPEN.
        14 => vec![0; 16],
        // The FUSE request READ.
        15 => {
            let bytes = medium.bytes.lock().unwrap();
            let end = (position() + size()).min(bytes.len());
            bytes[position().min(end)..end].to_vec()
        }
        // The FUSE request WRITE.
        16 => {
            let mut bytes = medium.bytes.lock().unwrap();
            bytes[position()..position() + size()].copy_from_slice(&body[40..40 + size()]);
            [size() as u32, 0].map(u32::to_ne_bytes).concat()
        }
        // The FUSE requests RELEASE and FLUSH. The kernel sends these requests when a file is
        // closed.
        18 | 25 => Vec::new(),
        // The FUSE request FSYNC.
        20 => {
            let count = |left: u32| left.checked_sub(1);
            if medium.fail_in.try_update(Ordering::SeqCst, Ordering::SeqCst, count) == Ok(1) {
                return Err(EIO);
            }
            Vec::new()
        }
        _ => return Err(ENOSYS),
    }))
}
