//! Measures two maintenance tasks on a log of 64 MiB: retention, and a scrub without a rate limit.

use criterion::{Criterion, SamplingMode, Throughput};
use stonelog::{Log, Retention};
use stonelog_benches::{fill, home, options};

const SIZE: usize = 4 << 10;
const COUNT: u64 = (64 << 20) / SIZE as u64;

pub(crate) fn bench(criterion: &mut Criterion) {
    let place = std::cell::LazyCell::new(|| {
        let (home, small) = (home(), || options().segment_bytes(1 << 20));
        fill(home.path(), small(), SIZE, COUNT);
        let log: Log = small().retention(Retention::new().max_records(COUNT)).open(home.path()).unwrap();
        (log, home)
    });
    let mut group = criterion.benchmark_group("scrub");
    group.sampling_mode(SamplingMode::Flat).throughput(Throughput::Bytes(COUNT * SIZE as u64));
    group.bench_function("unlimited", |bencher| {
        let log = &place.0;
        bencher.iter(|| assert_eq!(log.scrub().max_rate(u64::MAX).count(), 0));
    });
    group.finish();

    let mut group = criterion.benchmark_group("retention");
    group.sampling_mode(SamplingMode::Flat);
    group.bench_function("nothing_expired", |bencher| {
        let log = &place.0;
        bencher.iter(|| assert!(log.retain().unwrap().is_empty()));
    });
    group.bench_function("append_and_expire", |bencher| {
        let log = &place.0;
        bencher.iter(|| {
            let offset = log.append([7; SIZE]).unwrap();
            log.sync().unwrap();
            log.retain().unwrap();
            assert_eq!(log.offsets().start, offset + 1 - COUNT);
        });
    });
    group.finish();
}
