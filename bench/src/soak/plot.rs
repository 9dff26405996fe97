//! Draws one chart for each gauge, with the outage and the time after the load shaded.

use super::{
    Schedule,
    sample::{Sample, series},
};
use crate::timeline::plot::{BLUE, FONT, GREY, ORANGE, WIDTH};
use anyhow::{Context as _, Result};
use plotters::{coord::Shift, prelude::*};

const COLUMNS: usize = 3;
const CHART_HEIGHT: u32 = 160;

pub(super) fn svg(samples: &[Sample], schedule: &Schedule) -> Result<String> {
    let end = samples.last().context("there are no samples")?;
    let rows = end.gauges.len().div_ceil(COLUMNS);
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (WIDTH, CHART_HEIGHT * rows as u32)).into_drawing_area();
        area.fill(&WHITE)?;
        let cells = area.split_evenly((rows, COLUMNS));
        for (index, gauge) in end.gauges.iter().enumerate() {
            draw(&cells[index], gauge.name, series(samples, index), schedule, end.at_s)?;
        }
        area.present()?;
    }
    Ok(svg)
}

fn draw(
    area: &DrawingArea<SVGBackend, Shift>,
    name: &str,
    points: Vec<(u64, f64)>,
    schedule: &Schedule,
    end_s: u64,
) -> Result<()> {
    let top: f64 = points.iter().map(|point| point.1).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .caption(name, FONT)
        .margin(10)
        .x_label_area_size(20)
        .y_label_area_size(55)
        .build_cartesian_2d(0..end_s, 0.0..top)?;
    let seconds = |at_s: &u64| format!("{at_s} s");
    chart.configure_mesh().disable_mesh().x_labels(5).y_labels(4).x_label_formatter(&seconds).draw()?;
    let shaded = [(schedule.kill_s, schedule.restart_s, ORANGE), (schedule.load_s, end_s, GREY)];
    for (from_s, to_s, color) in shaded {
        chart.plotting_area().draw(&Rectangle::new([(from_s, top), (to_s, 0.0)], color.mix(0.2).filled()))?;
    }
    chart.draw_series(LineSeries::new(points, BLUE))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::sample::{Gauge, Kind};

    #[test]
    fn absent_and_zero_gauges_are_drawn() {
        let gauges = vec![
            Gauge { name: "absent", kind: Kind::Level, value: None },
            Gauge { name: "hints", kind: Kind::Backlog, value: Some(0.0) },
        ];
        let svg = svg(&[Sample { at_s: 70, gauges }], &Schedule::new(60)).unwrap();
        assert!(svg.contains("absent") && svg.contains("hints"));
    }
}
