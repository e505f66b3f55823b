//! Line charts of measurements, exported as CSV rows or as SVG.
//!
//! A point that cannot be plotted, such as an infinite one, appears only in the rows.

use plotters::prelude::*;

use super::figure::number;

type DrawError = DrawingAreaErrorKind<std::io::Error>;

const FONT: &str = "sans-serif";
/// The Okabe-Ito palette, which is distinguishable with colour blindness.
const COLOURS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(0, 0, 0),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];
/// A line with more points than this is drawn without markers.
const DOTS_MAX: usize = 20;
/// The number of entries in one row of the legend.
const LEGEND_COLUMNS: usize = 3;

/// A line chart whose vertical axis starts at zero.
#[derive(Clone, Debug, PartialEq)]
pub struct Chart {
    /// The base name of the chart's files, for example `swim-load`.
    pub name: &'static str,
    title: String,
    x: &'static str,
    y: &'static str,
    is_logarithmic: bool,
    lines: Vec<(String, Vec<(f64, f64)>)>,
}

impl Chart {
    /// Creates an empty chart with the axis labels `x` and `y`.
    pub(crate) fn new(name: &'static str, title: &str, x: &'static str, y: &'static str) -> Self {
        Self {
            name,
            title: title.to_owned(),
            x,
            y,
            is_logarithmic: false,
            lines: Vec::new(),
        }
    }

    /// Makes the horizontal axis logarithmic.
    pub(crate) fn logarithmic(mut self) -> Self {
        self.is_logarithmic = true;
        self
    }

    /// Appends a point to the named line, creating the line if necessary.
    pub(crate) fn point(&mut self, line: &str, x: f64, y: f64) {
        match self.lines.iter_mut().find(|(name, _)| name == line) {
            Some((_, points)) => points.push((x, y)),
            None => self.lines.push((line.to_owned(), vec![(x, y)])),
        }
    }

    /// Returns the column headings for [`Chart::rows`].
    pub fn heads(&self) -> [&'static str; 3] {
        ["line", self.x, self.y]
    }

    /// Returns one row per point.
    pub fn rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for (name, points) in &self.lines {
            let row = |(x, y): &(f64, f64)| vec![name.clone(), number(*x), number(*y)];
            rows.extend(points.iter().map(row));
        }
        rows
    }

    /// Renders the chart as SVG.
    pub fn svg(&self) -> Result<String, DrawError> {
        let mut svg = String::new();
        self.draw(SVGBackend::with_string(&mut svg, (640, 400)))?;
        Ok(svg)
    }

    fn draw(&self, backend: SVGBackend<'_>) -> Result<(), DrawError> {
        let page = backend.into_drawing_area();
        page.fill(&WHITE)?;
        let legend_rows = self.lines.len().div_ceil(LEGEND_COLUMNS).max(1);
        let body = page.margin(8, 4, 8, 24).titled(&self.title, (FONT, 20))?;
        let (legend, body) = body.split_vertically(20 * legend_rows as u32 + 8);
        let cells = legend.split_evenly((legend_rows, LEGEND_COLUMNS));

        let all = self.lines.iter().flat_map(|(_, points)| self.shown(points));
        let bounds = (f64::MAX, f64::MIN, 0.0_f64);
        let (left, right, top) = all.fold(bounds, |(left, right, top), (x, y)| {
            (left.min(x), right.max(x), top.max(y))
        });
        let left = if left <= right { left } else { 0.0 };
        let right = if left < right { right } else { left + 1.0 };
        let top = if top > 0.0 { top * 1.1 } else { 1.0 };

        let mut chart = ChartBuilder::on(&body)
            .x_label_area_size(42)
            .y_label_area_size(64)
            .build_cartesian_2d(left..right, 0.0..top)?;
        let x_label = |x: &f64| {
            if self.is_logarithmic {
                number(10_f64.powf(*x).round())
            } else {
                number(*x)
            }
        };
        chart
            .configure_mesh()
            .max_light_lines(0)
            .label_style((FONT, 15))
            .x_labels(if self.is_logarithmic { 5 } else { 8 })
            .y_labels(7)
            .x_label_formatter(&x_label)
            .y_label_formatter(&|y| number(*y))
            .x_desc(self.x)
            .y_desc(self.y)
            .draw()?;

        let colours = COLOURS.iter().cycle();
        for (((name, points), colour), cell) in self.lines.iter().zip(colours).zip(&cells) {
            cell.draw(&Circle::new((12, 11), 4, colour.filled()))?;
            cell.draw(&Text::new(name.as_str(), (22, 6), (FONT, 15)))?;
            let dot = if points.len() <= DOTS_MAX { 3 } else { 0 };
            let line = LineSeries::new(self.shown(points), colour.filled().stroke_width(2));
            chart.draw_series(line.point_size(dot))?;
        }

        page.present()
    }

    /// Converts `points` to plot coordinates, dropping those that cannot be plotted.
    fn shown(&self, points: &[(f64, f64)]) -> Vec<(f64, f64)> {
        let place = |&(x, y): &(f64, f64)| {
            let x = if self.is_logarithmic { x.log10() } else { x };
            (x, y)
        };
        let is_shown = |(x, y): &(f64, f64)| x.is_finite() && y.is_finite();
        points.iter().map(place).filter(is_shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_of_no_point_one_point_or_no_number_is_drawn() {
        let mut chart = Chart::new("c", "a < b", "members", "periods").logarithmic();
        for (x, y) in [(0.0, f64::NAN), (8.0, 0.0), (16.0, 2.5)] {
            assert!(chart.svg().expect("it is drawn").contains("a &lt; b"));
            chart.point("ours", x, y);
        }
        assert_eq!(chart.svg().expect("drawn").matches("<circle").count(), 3);
        assert_eq!(chart.rows()[2], ["ours", "16", "2.5"]);
    }
}
