//! A program that only uses a log. `benches/sizes` builds it in a package of its own, as a user would.

fn main() -> stonelog::Result<()> {
    let log = stonelog::Log::open("log")?;
    log.append(b"record")?;
    let mut reader = log.reader(0);
    while let Some(record) = reader.next()? {
        println!("{}", record.len());
    }
    log.close()
}
