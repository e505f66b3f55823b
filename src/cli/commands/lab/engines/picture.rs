//! Draws the results of `lab engines` as SVG, with each figure plotted against size and against
//! loss.
//!
//! The scale is logarithmic because engines differ by orders of magnitude, so zeros are left out.

use std::collections::BTreeSet;

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::commands::lab::engines::{FIGURES, Row, TITLE};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type DrawError = DrawingAreaErrorKind<std::io::Error>;

const FONT: &str = "sans-serif";
const WIDTH: u32 = 1560;
/// The Okabe-Ito palette, which colour-blind readers can tell apart.
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 0, 0),
    RGBColor(213, 94, 0),
    RGBColor(0, 114, 178),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
];

pub(super) fn draw(rows: &[Row<'_>]) -> Result<String, DrawError> {
    let mut svg = String::new();
    page(
        &SVGBackend::with_string(&mut svg, (WIDTH, 720)).into_drawing_area(),
        rows,
    )?;
    Ok(svg)
}

fn page(page: &Area<'_>, rows: &[Row<'_>]) -> Result<(), DrawError> {
    let engines: BTreeSet<_> = rows.iter().map(|row| row.engine).collect();
    let engines: Vec<_> = engines
        .into_iter()
        .zip(COLOURS.into_iter().cycle())
        .collect();

    page.fill(&WHITE)?;
    let title = format!("{TITLE}; zeros are not drawn");
    let (legend, body) = page
        .margin(10, 0, 10, 10)
        .titled(&title, (FONT, 24))?
        .split_vertically(40);
    for (area, (engine, colour)) in legend.split_evenly((1, engines.len())).iter().zip(&engines) {
        area.draw(&Circle::new((70, 20), 6, colour.filled()))?;
        area.draw(&Text::new(*engine, (84, 13), (FONT, 20)))?;
    }

    let loss = rows.iter().map(|row| row.loss_percent).min().unwrap_or(0);
    let members = rows.iter().map(|row| row.members).max().unwrap_or(0);
    let by_members = rows.iter().filter(|row| row.loss_percent == loss);
    let by_loss = rows.iter().filter(|row| row.members == members);
    let sweeps = [
        Sweep {
            label: format!("members, at {loss} % loss"),
            rows: by_members.map(|row| (row.members, row)).collect(),
        },
        Sweep {
            label: format!("% loss, at {members} members"),
            rows: by_loss
                .map(|row| (row.loss_percent as usize, row))
                .collect(),
        },
    ];

    for (strip, sweep) in body.split_evenly((2, 1)).iter().zip(&sweeps) {
        for (area, (name, of)) in strip.split_evenly((1, FIGURES.len())).iter().zip(FIGURES) {
            sweep.chart(area, name, of, &engines)?;
        }
    }
    page.present()
}

/// The results for one parameter that varies, such as ledger size. Each row is paired with its
/// value of that parameter.
struct Sweep<'a> {
    label: String,
    rows: Vec<(usize, &'a Row<'a>)>,
}

impl Sweep<'_> {
    fn chart(
        &self,
        area: &Area<'_>,
        name: &str,
        of: fn(&Row<'_>) -> f64,
        engines: &[(&str, RGBColor)],
    ) -> Result<(), DrawError> {
        let points = self.rows.iter().map(|(x, row)| (row.engine, *x, of(row)));
        let mut points: Vec<_> = points.filter(|(.., y)| *y > 0.0).collect();
        points.sort_by_key(|(_, x, _)| *x);

        let left = points.first().map_or(0, |(_, x, _)| *x);
        let right = points.last().map_or(0, |(_, x, _)| *x).max(left + 1);
        let powers = points.iter().map(|(.., y)| y.log10().floor() as i32);
        let low = 10_f64.powi(powers.clone().min().unwrap_or(0));
        let high = 10_f64.powi(powers.max().unwrap_or(0) + 1);

        let mut chart = ChartBuilder::on(area)
            .caption(name, (FONT, 20))
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(44)
            .build_cartesian_2d(left..right, (low..high).log_scale())?;
        chart
            .configure_mesh()
            .light_line_style(TRANSPARENT)
            .label_style((FONT, 15))
            .x_labels(7)
            .y_labels(8)
            .y_label_formatter(&|y| tick(*y))
            .x_desc(&self.label)
            .draw()?;

        for (engine, colour) in engines {
            let own = points.iter().filter(|(of, ..)| of == engine);
            let style = colour.filled().stroke_width(2);
            chart
                .draw_series(LineSeries::new(own.map(|(_, x, y)| (*x, *y)), style).point_size(3))?;
        }
        Ok(())
    }
}

fn tick(value: f64) -> String {
    let mut units = [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter();
    let (size, unit) = units
        .find(|(size, _)| value.round() >= *size)
        .unwrap_or((1.0, ""));
    format!("{}{unit}", (value / size) as f32)
}
