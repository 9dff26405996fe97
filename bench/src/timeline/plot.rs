//! Draws each second's latency, above one row of marks for each kind of event.

use super::{EVENTS, Second};
use anyhow::Result;
use plotters::prelude::*;

pub(crate) const WIDTH: u32 = 900;
const CHART_HEIGHT: u32 = 280;
const ROW_HEIGHT: u32 = 18;
const LABELS_WIDTH: u32 = 90;
pub(crate) const FONT: (&str, u32) = ("sans-serif", 15);
/// The lower end of the logarithmic axis.
const LATENCY_MS_MIN: f64 = 0.1;
pub(crate) const BLUE: RGBColor = RGBColor(0, 114, 178);
pub(crate) const ORANGE: RGBColor = RGBColor(213, 94, 0);
pub(crate) const GREY: RGBColor = RGBColor(170, 170, 170);

pub(super) fn svg(seconds: &[Second]) -> Result<String> {
    let mut svg = String::new();
    let height = CHART_HEIGHT + ROW_HEIGHT * EVENTS.len() as u32;
    draw(&SVGBackend::with_string(&mut svg, (WIDTH, height)).into_drawing_area(), seconds)?;
    Ok(svg)
}

fn draw(area: &DrawingArea<SVGBackend, plotters::coord::Shift>, seconds: &[Second]) -> Result<()> {
    area.fill(&WHITE)?;
    let (top, _) = area.split_vertically(CHART_HEIGHT);
    let highest_ms = seconds.iter().map(|second| second.latency.max_ms).fold(20.0, f64::max);
    let mut chart = ChartBuilder::on(&top)
        .margin(10)
        .margin_right(50)
        .x_label_area_size(35)
        .y_label_area_size(LABELS_WIDTH)
        .build_cartesian_2d(0..seconds.len(), (LATENCY_MS_MIN..highest_ms).log_scale())?;
    let mut mesh = chart.configure_mesh();
    mesh.disable_x_mesh()
        .light_line_style(WHITE)
        .label_style(FONT)
        .x_desc("seconds")
        .y_desc("latency, ms")
        .draw()?;

    for (line, (name, color)) in [("max", GREY), ("p99", ORANGE), ("p50", BLUE)].into_iter().enumerate() {
        let ms = |Second { latency, .. }: &Second| {
            [latency.max_ms, latency.p99_ms, latency.p50_ms][line].max(LATENCY_MS_MIN)
        };
        chart.draw_series(LineSeries::new(seconds.iter().map(ms).enumerate(), color))?;
        let place = (WIDTH as i32 - 40, (line as i32 + 1) * ROW_HEIGHT as i32);
        area.draw(&Text::new(name, place, FONT.into_font().color(&color)))?;
    }
    let x = |second| chart.backend_coord(&(second, LATENCY_MS_MIN)).0;
    for (row, (event, _)) in (0..).zip(EVENTS) {
        let y = (CHART_HEIGHT + row * ROW_HEIGHT) as i32;
        area.draw(&Text::new(event, (10, y), FONT))?;
        let happened: Vec<usize> = (0..seconds.len()).filter(|at| seconds[*at].events[event] > 0).collect();
        for run in happened.chunk_by(|one, next| one + 1 == *next) {
            area.draw(&Rectangle::new([(x(run[0]), y), (x(run[0] + run.len()), y + 10)], BLACK.filled()))?;
        }
    }
    Ok(area.present()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_minutes_make_a_small_plot_even_without_any_reply() {
        let second = |at: u64| Second {
            events: EVENTS.map(|(event, _)| (event, at % 20)).into(),
            ..Second::default()
        };
        let svg = svg(&(0..300).map(second).collect::<Vec<_>>()).unwrap();
        assert!(svg.contains("log rotations") && svg.len() < 40_000, "{} bytes", svg.len());
    }
}
