//! Sorts the rows of a table. All is pure.
//!
//! Invariant: the rows are sorted before they are cut, so the largest of all comes first.

use serde_json::Value;

/// The rows of a table.
pub const ROWS: usize = 100;

/// What is unknown, then numbers, then texts. Offsets are texts of digits, and a range counts by its end.
fn rank(value: Option<&Value>) -> (u8, u64, String) {
    match value {
        // The bits of positive floats have their order.
        Some(Value::Number(number)) => (1, number.as_f64().map_or(0, f64::to_bits), String::new()),
        Some(Value::String(text)) => {
            text.parse().map_or((2, 0, text.to_lowercase()), |number| (1, number, String::new()))
        }
        Some(Value::Array(items)) => rank(items.last()),
        _ => (0, 0, String::new()),
    }
}

/// The first rows by the field that `order` names. With a `-` before it, the highest comes first.
pub fn first_rows(rows: impl Iterator<Item = Value>, order: Option<&str>) -> Vec<Value> {
    let Some(order) = order else { return rows.take(ROWS).collect() };
    let (field, is_descending, mut kept) =
        (order.trim_start_matches('-'), order.starts_with('-'), Vec::new());
    for row in rows {
        let own = rank(row.get(field));
        let place =
            kept.partition_point(|(other, _)| if is_descending { *other >= own } else { *other <= own });
        kept.insert(place, (own, row));
        kept.truncate(ROWS);
    }
    kept.into_iter().map(|(_, row)| row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_rows_beyond_the_limit_count_too() {
        let rows =
            || (0..250).map(|count| json!({ "rate": f64::from(count) / 8.0, "end": count.to_string() }));
        for (order, ends) in [("-rate", ["249", "150"]), ("-end", ["249", "150"]), ("end", ["0", "99"])] {
            let sorted = first_rows(rows(), Some(order));
            assert_eq!([&sorted[0]["end"], &sorted.last().unwrap()["end"]], ends, "{order}");
        }
    }
}
