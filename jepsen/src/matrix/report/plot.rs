//! An SVG scatter plot of latency over time, with a band for each fault.

use std::time::Duration;

use plotters::prelude::*;

use crate::matrix::history::{Event, FAULT_START, FAULT_STOP, Kind, operations};

/// Plots the operations named `f` on a logarithmic scale.
pub(super) fn latency(events: &[Event], f: &str) -> anyhow::Result<String> {
    let [first, .., last] = events else { return Ok(String::new()) };
    let (begin, end) = (seconds(first.time), seconds(last.time));
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (1000, 210)).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .margin(10)
            .x_label_area_size(20)
            .y_label_area_size(64)
            .build_cartesian_2d(begin..end, (LATENCY_MS_MIN..LATENCY_MS_MAX).log_scale())?;
        let times =
            |f| events.iter().filter(move |event| event.f == f).map(|event| seconds(event.time));
        let faults = times(FAULT_START).zip(times(FAULT_STOP).chain([end]));
        chart.draw_series(faults.map(|(start, stop)| {
            Rectangle::new([(start, LATENCY_MS_MAX), (stop, LATENCY_MS_MIN)], BAND.filled())
        }))?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .light_line_style(TRANSPARENT)
            .label_style(("sans-serif", 15))
            .x_label_formatter(&|time| format!("{time:.0} s"))
            .y_label_formatter(&|ms| format!("{ms:.*} ms", usize::from(*ms < 0.5)))
            .y_labels(6)
            .draw()?;
        let calls = operations(events).filter(|(call, _)| call.f == f);
        chart.draw_series(calls.map(|(call, completion)| {
            let ms = 1e3 * seconds(completion.time - call.time);
            let point = (seconds(call.time), ms.clamp(LATENCY_MS_MIN, LATENCY_MS_MAX));
            Circle::new(point, 2, color(completion.kind).mix(0.7).filled())
        }))?;
        area.present()?;
    }
    Ok(format!("<h3>{f}</h3><div role=\"img\" aria-label=\"Latency of {f}\">{svg}</div>\n"))
}

pub(super) fn seconds(nanoseconds: u64) -> f64 {
    Duration::from_nanos(nanoseconds).as_secs_f64()
}

/// The same colours as in the page's legend.
fn color(kind: Kind) -> RGBColor {
    match kind {
        Kind::Ok => RGBColor(0x09, 0x69, 0xda),
        Kind::Fail => RGBColor(0xcf, 0x22, 0x2e),
        Kind::Info | Kind::Invoke => RGBColor(0xbf, 0x87, 0x00),
    }
}

const BAND: RGBColor = RGBColor(0xeb, 0xe7, 0xf5);
// Just outside the first and last labels, which rounding could otherwise drop.
const LATENCY_MS_MIN: f64 = 0.09;
const LATENCY_MS_MAX: f64 = 11_000.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_is_a_point_and_each_fault_a_band() {
        let event = |time_s: u64, process, kind, f: &str| Event {
            time: time_s * 1_000_000_000,
            process,
            kind,
            f: f.into(),
            ..Event::default()
        };
        let events = [
            event(1, Some(0), Kind::Invoke, "read"),
            event(2, None, Kind::Info, FAULT_START),
            event(60, Some(0), Kind::Ok, "read"),
        ];
        let svg = latency(&events, "read").unwrap();
        assert_eq!((svg.matches("<circle").count(), svg.matches("<rect").count()), (1, 1), "{svg}");
    }
}
