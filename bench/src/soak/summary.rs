//! Compares the last quarter of a run with the second, and says which backlogs drained.

use super::{
    Recording, Schedule,
    sample::{Kind, series},
};
use merganser_load::metrics::{Latency, or_dash, ratio};

/// The second quarter and the last. The first has the outage.
const COMPARED: [usize; 2] = [1, 3];

pub(super) fn print(recording: &Recording, schedule: &Schedule) {
    let Some(end) = recording.samples.last() else { return };
    println!("\n{:<20}{:>14}{:>14}{:>14}{:>8}", "", "peak", "2nd quarter", "last quarter", "ratio");
    for (index, gauge) in end.gauges.iter().enumerate() {
        let points = series(&recording.samples, index);
        let peak = points.iter().map(|point| point.1).reduce(f64::max);
        let [second, last] = COMPARED.map(|quarter| {
            // A mean of quantiles is not a quantile.
            if gauge.name == "p99_ms" {
                Some(Latency::of(&recording.quarters[quarter]).p99_ms)
            } else {
                mean(&points, schedule, quarter)
            }
        });
        let growth = last.zip(second.filter(|second| *second > 0.0)).map(|(last, second)| last / second);
        let verdict = if gauge.kind == Kind::Level {
            String::new()
        } else if gauge.value.is_none() {
            "  NOT MEASURED".to_owned()
        } else if gauge.is_undrained(schedule.awaits_markers) {
            format!("  NOT DRAINED: {} left", or_dash(gauge.value, 1))
        } else if let Some((at_s, _)) = points.iter().rev().take_while(|point| point.1 == 0.0).last() {
            format!("  drained: zero since {at_s} s")
        } else {
            "  not awaited in a short run".to_owned()
        };
        let [peak, second, last] = [peak, second, last].map(|value| or_dash(value, 1));
        println!("{:<20}{peak:>14}{second:>14}{last:>14}{:>8}{verdict}", gauge.name, or_dash(growth, 2));
    }
}

fn mean(points: &[(u64, f64)], schedule: &Schedule, quarter: usize) -> Option<f64> {
    let within = points.iter().filter(|point| schedule.quarter(point.0) == quarter);
    let values: Vec<f64> = within.map(|point| point.1).collect();
    (!values.is_empty()).then(|| ratio(values.iter().sum(), values.len() as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarters_exclude_the_drain() {
        let points = [(15, 99.0), (16, 1.0), (30, 3.0), (60, 5.0), (61, 99.0)];
        let means = [1, 2, 3].map(|quarter| mean(&points, &Schedule::new(60), quarter));
        assert_eq!(means, [Some(2.0), None, Some(5.0)]);
    }
}
