//! The commands and the stored data of every release still work.

#[path = "../../../tests/releases/data.rs"]
mod data;
mod e2ee60d3;
mod f9fe43e2;
#[path = "../released.rs"]
mod fb34738d;
#[path = "5e246bc1.rs"]
mod release_5e246bc1;
mod stored;
