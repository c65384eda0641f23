//! The guards of every release, in one test binary. A new release adds its file here.

#[macro_use]
#[path = "main.rs"]
mod fb34738d;
mod e2ee60d3;
mod f9fe43e2;
#[path = "117555e3.rs"]
mod release_117555e3;
#[cfg(unix)]
#[path = "117555e3_frames.rs"]
mod release_117555e3_frames;
#[path = "117555e3_internals.rs"]
mod release_117555e3_internals;
#[path = "117555e3_paths.rs"]
mod release_117555e3_paths;
#[path = "5e246bc1.rs"]
mod release_5e246bc1;
#[path = "754884cf.rs"]
mod release_754884cf;
#[path = "993eb8ce.rs"]
mod release_993eb8ce;
#[cfg(unix)]
#[path = "993eb8ce_frames.rs"]
mod release_993eb8ce_frames;
