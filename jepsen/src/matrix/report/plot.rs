//! An SVG scatter plot of latency over time, with a band for each fault.

use std::time::Duration;

use crate::matrix::history::{Event, FAULT_START, FAULT_STOP, Kind, operations};

/// Plots the operations named `f` on a logarithmic scale.
pub(super) fn latency(events: &[Event], f: &str) -> String {
    let [first, .., last] = events else { return String::new() };
    let (begin, end) = (seconds(first.time), seconds(last.time));
    let x = |time: f64| LEFT + (RIGHT - LEFT) * (time - begin) / (end - begin);
    let times =
        |f| events.iter().filter(move |event| event.f == f).map(|event| seconds(event.time));
    let mut svg = format!(
        r#"<h3>{f}</h3><svg viewBox="0 0 1000 210" role="img" aria-label="Latency of {f}">"#
    );
    for (start, stop) in times(FAULT_START).zip(times(FAULT_STOP).chain([end])) {
        let (x, width, height) = (x(start), x(stop) - x(start), BOTTOM - TOP);
        svg += &format!(
            r#"<rect class="band" x="{x:.1}" y="{TOP}" width="{width:.1}" height="{height}"/>"#
        );
    }
    for (latency, label) in GRID {
        let y = y(latency);
        svg += &format!(r#"<line x1="{LEFT}" x2="{RIGHT}" y1="{y:.1}" y2="{y:.1}"/>"#);
        svg += &format!(r#"<text x="50" y="{y:.1}" dy="4" text-anchor="end">{label}</text>"#);
    }
    let step = ((end - begin) / 75.0).ceil() * 5.0;
    let ticks = (0..).map(|tick| ((begin / step).ceil() + f64::from(tick)) * step);
    for time in ticks.take_while(|time| *time <= end) {
        svg += &format!(r#"<text x="{:.1}" y="202" text-anchor="middle">{time} s</text>"#, x(time));
    }
    for (call, completion) in operations(events).filter(|(call, _)| call.f == f) {
        let class = match completion.kind {
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info | Kind::Invoke => "info",
        };
        let (x, y) = (x(seconds(call.time)), y(seconds(completion.time - call.time)));
        svg += &format!(r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="2"/>"#);
    }
    svg + "</svg>\n"
}

pub(super) fn seconds(nanoseconds: u64) -> f64 {
    Duration::from_nanos(nanoseconds).as_secs_f64()
}

fn y(latency_s: f64) -> f64 {
    let [(low, _), .., (high, _)] = GRID;
    BOTTOM - (BOTTOM - TOP) * (latency_s.clamp(low, high) / low).log(high / low)
}

const GRID: [(f64, &str); 6] = [
    (1e-4, "0.1 ms"),
    (1e-3, "1 ms"),
    (0.01, "10 ms"),
    (0.1, "100 ms"),
    (1.0, "1 s"),
    (10.0, "10 s"),
];
const LEFT: f64 = 58.0;
const RIGHT: f64 = 980.0;
const TOP: f64 = 10.0;
const BOTTOM: f64 = 185.0;
