//! The API, the commands and the stored data of every release still work.

#[macro_use]
#[path = "../released.rs"]
mod fb34738d;

#[path = "../../../tests/releases/data.rs"]
mod data;
mod e2ee60d3;
mod f9fe43e2;
mod levels;
#[path = "5e246bc1.rs"]
mod release_5e246bc1;
#[path = "754884cf.rs"]
mod release_754884cf;
mod stored;
