//! Prepares a process that Rust has not started.
//!
//! Invariant: this runs before the library starts a thread, installs a fork handler or opens a file. No thread
//! waits for another here, because a fork could leave it waiting.

use std::ffi::{c_char, c_int, c_void};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::call::call;
use crate::failure::Error;
use crate::pointers::Out;
use crate::warnings::{self, Receiver, WarningCallback};

pub fn prepare_to_open() {
    prepare();
    occupy_standard_descriptors();
}

fn prepare() {
    static IS_PREPARED: AtomicBool = AtomicBool::new(false);
    // Two threads may both do it, which does no harm.
    if !IS_PREPARED.load(Ordering::Acquire) {
        stay_loaded();
        warnings::collect();
        IS_PREPARED.store(true, Ordering::Release);
    }
}

/// Our threads outlive the last handle, so `dlclose` must not unmap their code. A flag for the linker would not
/// cover a plugin that contains the static library.
fn stay_loaded() {
    type Dlopen = unsafe extern "C" fn(*const c_char, c_int) -> *mut c_void;
    // SAFETY: `Dl_info` has only pointers, and `Dlopen` is the type of that symbol. RTLD_NOLOAD runs no code.
    unsafe {
        let mut object: libc::Dl_info = std::mem::zeroed();
        if libc::dladdr(stay_loaded as *const c_void, &mut object) == 0 {
            return;
        }
        // A direct call would make the linker warn about each static program.
        let symbol = libc::dlsym(libc::RTLD_DEFAULT, c"dlopen".as_ptr());
        if let Some(dlopen) = std::mem::transmute::<*mut c_void, Option<Dlopen>>(symbol) {
            dlopen(object.dli_fname, libc::RTLD_LAZY | libc::RTLD_NOLOAD | libc::RTLD_NODELETE);
        }
        // It fails for the main program, which stays anyway.
        libc::dlerror();
    }
}

/// A daemon may have closed them. If a file of the log got one, a `printf` would overwrite records.
fn occupy_standard_descriptors() {
    // A chroot may lack /dev/null. A directory refuses all writes, so it serves too.
    let open = || File::options().read(true).write(true).open("/dev/null").or_else(|_| File::open("/"));
    while let Some(file) = open().ok().filter(|file| file.as_raw_fd() <= libc::STDERR_FILENO) {
        std::mem::forget(file);
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_set_warning_callback(
    callback: Option<WarningCallback>,
    context: *mut c_void,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        prepare();
        // SAFETY: the header demands such a callback.
        unsafe { warnings::send_to(callback.map(|callback| Receiver { callback, context })) };
        Ok(())
    })
}
