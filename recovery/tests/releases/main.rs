//! The commands and the stored data of every release still work.

#[path = "../../../tests/releases/data.rs"]
mod data;
mod e2ee60d3;
mod f9fe43e2;
#[path = "../released.rs"]
mod fb34738d;
mod intervals;
mod labels;
mod queues;
#[path = "117555e3.rs"]
mod release_117555e3;
#[path = "5e246bc1.rs"]
mod release_5e246bc1;
#[path = "754884cf.rs"]
mod release_754884cf;
#[path = "993eb8ce.rs"]
mod release_993eb8ce;
mod shared;
mod stored;
