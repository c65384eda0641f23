//! The quantiles of the values of about the last minute, rounded down by at most 2 %.
//!
//! Invariant: the memory depends only on how far the values are spread, and not on their number.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::support::system::now_millis;

const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];
const PERIOD_MILLIS: i64 = 20_000;
const PERIODS: i64 = 3;
/// A bucket has the values whose bits differ only in this many of the lowest.
const DROPPED_BITS: u32 = 46;

#[derive(Default)]
struct Values {
    sum: f64,
    count: u64,
    /// The number of values in each bucket, for each recent period.
    periods: BTreeMap<i64, BTreeMap<u32, u32>>,
}

impl Values {
    fn add(&mut self, value: f64, period: i64) {
        (self.sum, self.count) = (self.sum + value, self.count + 1);
        self.expire(period);
        let bucket = (value.abs().to_bits() >> DROPPED_BITS) as u32;
        *self.periods.entry(period).or_default().entry(bucket).or_default() += 1;
    }

    fn expire(&mut self, now: i64) {
        self.periods.retain(|period, _| (0..PERIODS).contains(&(now - period)));
    }

    fn quantiles(&mut self, period: i64) -> [(f64, f64); 7] {
        self.expire(period);
        let mut buckets = Vec::from_iter(self.periods.values().flatten());
        buckets.sort_unstable();
        let total: f64 = buckets.iter().map(|(_, count)| f64::from(**count)).sum();
        QUANTILES.map(|quantile| {
            let mut seen = 0.0;
            let found = buckets.iter().find(|(_, count)| {
                seen += f64::from(**count);
                seen >= quantile * total
            });
            (quantile, found.map_or(0.0, |(bucket, _)| f64::from_bits(u64::from(**bucket) << DROPPED_BITS)))
        })
    }
}

#[derive(Default)]
pub struct Summary(Mutex<Values>);

impl Summary {
    fn values(&self) -> MutexGuard<'_, Values> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sum and the number of all values since the start.
    pub fn totals(&self) -> (f64, u64) {
        let values = self.values();
        (values.sum, values.count)
    }

    /// Each quantile, and its value. Without recent values, that is 0.
    pub fn quantiles(&self) -> [(f64, f64); 7] {
        self.values().quantiles(now_millis() / PERIOD_MILLIS)
    }
}

impl metrics::HistogramFn for Summary {
    fn record(&self, value: f64) {
        self.values().add(value, now_millis() / PERIOD_MILLIS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_the_last_three_periods() {
        let mut values = Values::default();
        values.add(5000.0, 0);
        (1..=1000).for_each(|number| values.add(f64::from(number), i64::from(1 + number / 400)));
        let found = values.quantiles(3).map(|(_, value)| value);
        assert_eq!(found, [1.0, 500.0, 896.0, 944.0, 984.0, 992.0, 1000.0]);
        assert_eq!(values.quantiles(6).map(|(_, value)| value), [0.0; 7]);
        assert_eq!((values.count, values.sum, values.periods.len()), (1001, 505_500.0, 0));
    }
}
