//! Line charts as SVG, without a library: a title, two axes, and named lines. The colours follow
//! the reader's preference for a light or dark page. Each chart has its own background, so it is
//! readable wherever it is shown.

use std::fmt::Write as _;

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 420.0;
const MARGIN_LEFT: f64 = 70.0;
const MARGIN_RIGHT: f64 = 190.0;
const MARGIN_TOP: f64 = 50.0;
const MARGIN_BOTTOM: f64 = 55.0;
/// Distance of two names in the legend.
const LEGEND_STEP: f64 = 18.0;

/// Line colours for a light and for a dark background. A chart with more lines reuses them.
const LINE_COLOURS: [(&str, &str); 6] = [
    ("#1f77b4", "#6cb6ff"),
    ("#d95f02", "#f0883e"),
    ("#1b9e77", "#57ab5a"),
    ("#7570b3", "#b083f0"),
    ("#a6761d", "#daaa3f"),
    ("#666666", "#adbac7"),
];

/// A value on the x-axis, with its label.
pub(super) type Tick = (f64, String);

/// One line of a chart.
#[derive(Clone, Debug)]
pub(super) struct ChartLine {
    /// Name in the legend.
    pub(super) name: String,
    /// Points from left to right.
    pub(super) points: Vec<(f64, f64)>,
}

/// A chart. The x-axis is linear. The y-axis is logarithmic, because latencies under load span
/// several powers of ten.
#[derive(Clone, Debug)]
pub(super) struct Chart {
    pub(super) title: String,
    pub(super) x_label: String,
    /// Labelled values on the x-axis, ascending. The axis spans all ticks and all points.
    pub(super) x_ticks: Vec<Tick>,
    pub(super) y_label: String,
    pub(super) lines: Vec<ChartLine>,
}

/// The range of values that an axis shows.
#[derive(Clone, Copy, Debug, PartialEq)]
struct AxisRange {
    from: f64,
    to: f64,
}

impl AxisRange {
    /// Returns the range of `values`. The range is never empty, so that every position is defined,
    /// even on a logarithmic axis.
    fn of(values: impl Iterator<Item = f64>) -> Self {
        let (from, to) = values
            .filter(|value| value.is_finite())
            .fold((f64::MAX, f64::MIN), |(from, to), value| {
                (from.min(value), to.max(value))
            });

        if to - from > 0.0 {
            Self { from, to }
        } else if from == f64::MAX {
            // There are no finite values.
            Self {
                from: 1.0,
                to: 10.0,
            }
        } else {
            // All values are equal.
            Self {
                from,
                to: from + 1.0,
            }
        }
    }

    /// Returns where a value lies: 0 at the beginning, 1 at the end.
    fn fraction_of(self, value: f64) -> f64 {
        (value - self.from) / (self.to - self.from)
    }
}

/// Returns the shortest part of the series …, 1, 2, 5, 10, 20, 50, … that encloses `from` and `to`.
fn log_axis_ticks(from: f64, to: f64) -> Vec<f64> {
    let first = from.log10().floor() as i32;
    let last = to.log10().ceil() as i32;
    let all: Vec<f64> = (first..=last)
        .flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)))
        .collect();
    let start = all.iter().rposition(|value| *value <= from).unwrap_or(0);
    let end = all.iter().position(|value| *value >= to);
    all[start..=end.unwrap_or(all.len() - 1)].to_vec()
}

/// Escapes XML's special characters.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

fn style() -> String {
    let mut light = ".paper{fill:#ffffff}.ink{fill:#1f2328}.grid{stroke:#d8dee4}".to_owned();
    let mut dark = ".paper{fill:#0d1117}.ink{fill:#e6edf3}.grid{stroke:#30363d}".to_owned();
    for (index, (on_light, on_dark)) in LINE_COLOURS.iter().enumerate() {
        let _ = write!(light, ".line{index}{{stroke:{on_light}}}");
        let _ = write!(dark, ".line{index}{{stroke:{on_dark}}}");
    }
    format!("<style>{light}@media (prefers-color-scheme:dark){{{dark}}}</style>\n")
}

/// Returns one SVG document with the charts stacked vertically.
pub(super) fn document(charts: &[Chart]) -> String {
    if let [only] = charts {
        return only.svg();
    }
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {}\">\n",
        HEIGHT * charts.len() as f64
    );
    for (index, chart) in charts.iter().enumerate() {
        let top = HEIGHT * index as f64;
        let placed = format!("<svg y=\"{top}\" width=\"{WIDTH}\" height=\"{HEIGHT}\" ");
        svg += &chart.svg().replacen("<svg ", &placed, 1);
    }
    svg + "</svg>\n"
}

impl Chart {
    /// Returns the chart as an SVG document.
    pub(super) fn svg(&self) -> String {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let x_values = points().map(|(x, _)| *x);
        let x_range = AxisRange::of(x_values.chain(self.x_ticks.iter().map(|(x, _)| *x)));

        // Zero has no logarithm, so draw any latency below a microsecond as one microsecond.
        let clamp_y = |value: f64| value.max(1e-3);
        let y_range = AxisRange::of(points().map(|(_, y)| clamp_y(*y)));
        let y_ticks = log_axis_ticks(y_range.from, y_range.to);
        let log_y_range = AxisRange::of(y_ticks.iter().map(|value| value.log10()));

        // Convert values to SVG coordinates.
        let x = |value: f64| {
            MARGIN_LEFT + x_range.fraction_of(value) * (WIDTH - MARGIN_LEFT - MARGIN_RIGHT)
        };
        let y = |value: f64| {
            HEIGHT
                - MARGIN_BOTTOM
                - log_y_range.fraction_of(clamp_y(value).log10())
                    * (HEIGHT - MARGIN_TOP - MARGIN_BOTTOM)
        };

        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
             font-family=\"sans-serif\" font-size=\"12\">\n{}\
             <rect class=\"paper\" width=\"{WIDTH}\" height=\"{HEIGHT}\"/>\n",
            style()
        );

        // Draw the title, the labels of the axes, and the names in the legend.
        let mut text = |x: f64, y: f64, anchor: &str, size: u8, text: &str| {
            let _ = writeln!(
                svg,
                "<text class=\"ink\" x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" font-size=\"{size}\">{}</text>",
                escaped(text)
            );
        };
        text(MARGIN_LEFT, 22.0, "start", 15, &self.title);
        text(MARGIN_LEFT, MARGIN_TOP - 10.0, "end", 12, &self.y_label);
        let middle = (MARGIN_LEFT + WIDTH - MARGIN_RIGHT) / 2.0;
        text(middle, HEIGHT - 12.0, "middle", 12, &self.x_label);
        for y_tick in &y_ticks {
            text(
                MARGIN_LEFT - 8.0,
                y(*y_tick) + 4.0,
                "end",
                12,
                &y_tick.to_string(),
            );
        }
        for (value, label) in &self.x_ticks {
            text(
                x(*value),
                HEIGHT - MARGIN_BOTTOM + 18.0,
                "middle",
                12,
                label,
            );
        }
        let legend_x = WIDTH - MARGIN_RIGHT + 15.0;
        let legend_y = |index: usize| MARGIN_TOP + 10.0 + LEGEND_STEP * index as f64;
        for (index, line) in self.lines.iter().enumerate() {
            text(
                legend_x + 28.0,
                legend_y(index) + 4.0,
                "start",
                12,
                &line.name,
            );
        }

        // Draw the grid, then each line with its sample in the legend.
        for y_tick in &y_ticks {
            let _ = writeln!(
                svg,
                "<path class=\"grid\" d=\"M{MARGIN_LEFT} {y:.1}H{}\"/>",
                WIDTH - MARGIN_RIGHT,
                y = y(*y_tick)
            );
        }
        for (index, line) in self.lines.iter().enumerate() {
            let points: Vec<String> = line
                .points
                .iter()
                .map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1)))
                .collect();
            let colour = index % LINE_COLOURS.len();
            let _ = writeln!(
                svg,
                "<polyline class=\"line{colour}\" fill=\"none\" stroke-width=\"2\" points=\"{}\"/>\n\
                 <path class=\"line{colour}\" stroke-width=\"2\" d=\"M{legend_x} {y:.1}h20\"/>",
                points.join(" "),
                y = legend_y(index)
            );
        }
        svg + "</svg>\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(points: Vec<(f64, f64)>) -> Chart {
        Chart {
            title: "a < b & c".to_owned(),
            x_label: "percentile".to_owned(),
            x_ticks: vec![(0.0, "0".to_owned()), (2.0, "99".to_owned())],
            y_label: "ms".to_owned(),
            lines: vec![ChartLine {
                name: "final".to_owned(),
                points,
            }],
        }
    }

    /// The points of the first line.
    fn drawn(svg: &str) -> Vec<(f64, f64)> {
        let (_, rest) = svg.split_once(" points=\"").unwrap();
        let (points, _) = rest.split_once('"').unwrap();
        points
            .split_whitespace()
            .map(|point| {
                let (x, y) = point.split_once(',').unwrap();
                (x.parse().unwrap(), y.parse().unwrap())
            })
            .collect()
    }

    #[test]
    fn points_lie_where_the_axes_say() {
        let svg = chart(vec![(0.0, 10.0), (1.0, 100.0), (2.0, 1_000.0)]).svg();
        // One power of ten is half of the height, one step of the axis half of the width.
        let (bottom, top) = (HEIGHT - MARGIN_BOTTOM, MARGIN_TOP);
        let (left, right) = (MARGIN_LEFT, WIDTH - MARGIN_RIGHT);
        let middle = ((left + right) / 2.0, (top + bottom) / 2.0);
        assert_eq!(drawn(&svg), [(left, bottom), middle, (right, top)]);
    }

    #[test]
    fn charts_render_as_svg_with_dark_mode_support_even_for_empty_or_flat_data() {
        for points in [vec![], vec![(1.0, 0.0)], vec![(0.0, 3.0), (3.0, 3.0)]] {
            let svg = chart(points.clone()).svg();
            assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
            assert!(svg.contains("a &lt; b &amp; c"), "{svg}");
            assert!(svg.contains("prefers-color-scheme:dark"), "{svg}");
            assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
            assert_eq!(drawn(&svg).len(), points.len());
        }
    }

    #[test]
    fn several_charts_are_stacked_vertically_in_one_svg() {
        let one = chart(vec![(0.0, 1.0), (1.0, 2.0)]);
        assert_eq!(document(std::slice::from_ref(&one)), one.svg());
        let both = document(&[one.clone(), one]);
        assert!(both.contains("viewBox=\"0 0 900 840\""), "{both}");
        assert!(both.contains("<svg y=\"0\" ") && both.contains("<svg y=\"420\" "));
        assert_eq!(both.matches("<svg ").count(), 3);
        assert_eq!(both.matches("</svg>").count(), 3);
    }

    #[test]
    fn log_axis_ticks_enclose_the_values() {
        assert_eq!(log_axis_ticks(1.0, 10.0), [1.0, 2.0, 5.0, 10.0]);
        assert_eq!(log_axis_ticks(3.0, 40.0), [2.0, 5.0, 10.0, 20.0, 50.0]);
        assert_eq!(log_axis_ticks(5.0, 5.0), [5.0]);
    }
}
