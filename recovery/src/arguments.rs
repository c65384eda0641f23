//! Command line arguments that several commands share.
//!
//! The doc comments of the fields appear in `--help`.

use std::path::PathBuf;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::BackupsInternals;
use stonelog::internals::names;
use stonelog::internals::repair::Places;

use crate::address;
use crate::exit::Failure;
use crate::progress::Progress;

/// The argument that names a log.
#[derive(Debug, clap::Args)]
pub(crate) struct Directory {
    /// The directory of the log. It contains the file MANIFEST.
    #[arg(value_name = "DIR")]
    #[arg(value_parser = crate::address::local())]
    pub(crate) path: PathBuf,
}

/// The `--search` option.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Search {
    /// An extra place to search for missing records: a directory tree, a file, a disk image, or the
    /// URL of backups. A backup also brings back named values if the MANIFEST is lost. The
    /// command never changes PLACE. You can repeat this option.
    #[arg(long, value_name = "PLACE")]
    pub(crate) search: Vec<PathBuf>,
}

impl Search {
    /// The `--search` options as text, for use in a suggested command.
    pub(crate) fn options(&self) -> String {
        self.search.iter().map(|place| format!(" --search {}", names::shell(place))).collect()
    }

    /// The files and directories to search. The progress bar counts the bytes that are read during
    /// the search.
    pub(crate) fn places(&self, progress: &Progress) -> Result<Places, Failure> {
        let mut places = Places::default();
        for path in &self.search {
            if address::is_address(path) {
                progress.search();
                address::backups(path)?.add_to(&mut places)?;
                continue;
            }
            if !OsDisk.exists(path).unwrap_or(false) {
                let path = names::shell(path);
                return Err(Failure::Said(format!(
                    "{path} does not exist. Choose another path for --search"
                )));
            }
            progress.expect(path);
            places.add(Arc::new(progress.read_only_disk(path)), path);
        }
        Ok(places)
    }
}
