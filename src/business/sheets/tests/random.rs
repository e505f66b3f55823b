//! Renders known values in random layouts, damages one cell, and reads them back.

use std::io::Cursor;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1250, WINDOWS_1252};
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rust_xlsxwriter::{ExcelDateTime, Format, Workbook};
use serde_json::{Value, json};

use super::layouts::options;
use crate::{Error, Layout, Preview, Reader, Totals};

const SEEDS: u64 = 300;
/// Each locale has its decimal sign, its separator of thousands and its form of dates.
const LOCALES: [[&str; 4]; 5] = [
    ["en-GB", ".", ",", "D/M/Y"],
    ["en-US", ".", ",", "M/D/Y"],
    ["de-DE", ",", ".", "D.M.Y"],
    ["fr-FR", ",", "\u{202f}", "D/M/Y"],
    ["de-CH", ".", "'", "D.M.Y"],
];

#[derive(Clone, Default)]
struct Cell {
    text: String,
    /// The value that it must give. An empty cell has null.
    value: Value,
    /// Bytes in another encoding than the table's, which replace the text.
    foreign: Option<&'static [u8]>,
}

struct Table {
    encoding: &'static Encoding,
    locale: [&'static str; 4],
    currency: &'static str,
    /// `None` for a workbook.
    separator: Option<&'static str>,
    /// The type of each column, or `key`.
    kinds: Vec<&'static str>,
    title_count: usize,
    has_total: bool,
    rows: Vec<Vec<Cell>>,
}

fn cell(text: impl Into<String>, value: impl Into<Value>) -> Cell {
    Cell {
        text: text.into(),
        value: value.into(),
        foreign: None,
    }
}

fn pick<T: Clone>(items: &[T], rng: &mut ChaCha8Rng) -> T {
    items.choose(rng).unwrap().clone()
}

impl Table {
    fn random(rng: &mut ChaCha8Rng) -> Self {
        let mut kinds = vec!["key", "number", "date"];
        for _ in 0..rng.random_range(0..4) {
            kinds.push(pick(&["number", "date", "text", "boolean"], rng));
        }
        kinds.shuffle(rng);

        let mut table = Self {
            encoding: UTF_8,
            locale: pick(&LOCALES, rng),
            currency: pick(&["", "£", "€"], rng),
            separator: pick(&[None, Some(","), Some(";"), Some("\t")], rng),
            kinds,
            title_count: rng.random_range(0..4),
            has_total: rng.random(),
            rows: Vec::new(),
        };
        for index in 0..rng.random_range(1..8) {
            let row = table
                .kinds
                .iter()
                .map(|kind| table.cell(kind, index, rng))
                .collect();
            table.rows.push(row);
        }
        table
    }

    fn cell(&self, kind: &str, index: u32, rng: &mut ChaCha8Rng) -> Cell {
        let [_, decimal, thousands, _] = self.locale;
        match kind {
            "key" => cell(format!("00{index}"), format!("00{index}")),
            "number" => {
                let high = rng.random_range(1..1000);
                let low = rng.random_range(100..1000);
                let (digits, plain) = match rng.random_range(0..3) {
                    0 => (format!("{high}{thousands}{low}"), format!("{high}{low}")),
                    1 => (format!("{high}{decimal}{low}"), format!("{high}.{low}")),
                    _ => (
                        format!("{high}{thousands}{low}{decimal}25"),
                        format!("{high}{low}.25"),
                    ),
                };
                let (form, sign) = pick(&[("CN", 1.0), ("-N C", -1.0), ("(CN)", -1.0)], rng);
                let text = form.replace('C', self.currency).replace('N', &digits);
                cell(text, sign * plain.parse::<f64>().unwrap())
            }
            "date" => self.date(rng.random_range(1..=28), rng.random_range(1..=12)),
            "boolean" => pick(&[cell("yes", true), cell("FALSE", false)], rng),
            _ => {
                let text = pick(&["1.250", "007", "a;b,c", "27\" screen", "Müller"], rng);
                cell(text, text)
            }
        }
    }

    fn date(&self, day: u32, month: u32) -> Cell {
        let text = self.locale[3]
            .replace('Y', "2027")
            .replace('D', &day.to_string());
        cell(
            text.replace('M', &month.to_string()),
            format!("2027-{month:02}-{day:02}"),
        )
    }

    /// Returns a damaged cell. If it has text but no value, it must be refused.
    fn damaged(&self, kind: &str, rng: &mut ChaCha8Rng) -> Cell {
        let other_decimal = if self.locale[1] == "." { "2,5" } else { "2.5" };
        let swapped_date = self.date(3, 14).text;
        let texts = [
            "",
            "n/a",
            "#REF!",
            "$5",
            "1O0",
            "19%",
            other_decimal,
            &swapped_date,
        ];
        let text = pick(&texts, rng);
        if matches!(kind, "key" | "text") && !text.is_empty() {
            return cell(text, text);
        }
        cell(text, Value::Null)
    }

    fn file(&self) -> Vec<u8> {
        let text = |text: &str| cell(text, Value::Null);
        let mut rows = vec![vec![text("Report"), text("March")]; self.title_count];
        rows.push(
            (0..self.kinds.len())
                .map(|index| text(&format!("Heading {index}")))
                .collect(),
        );
        rows.extend(self.rows.clone());
        if self.has_total {
            rows.push(self.total("99").into_iter().map(text).collect());
        }

        let Some(separator) = self.separator else {
            return self.workbook(&rows);
        };
        let quoted = |cell: &Cell| match cell.foreign {
            Some(bytes) => bytes.to_vec(),
            None => {
                let text = format!("\"{}\"", cell.text.replace('"', "\"\""));
                self.encoding.encode(&text).0.into_owned()
            }
        };
        let lines = rows
            .iter()
            .map(|row| Vec::from_iter(row.iter().map(quoted)).join(separator.as_bytes()));
        Vec::from_iter(lines).join(b"\r\n".as_slice())
    }

    /// Stores every second row as text, as happens when people paste it.
    fn workbook(&self, rows: &[Vec<Cell>]) -> Vec<u8> {
        let money = Format::new().set_num_format(format!("{}#,##0.00", self.currency));
        let day = Format::new().set_num_format("dd/mm/yyyy");
        let mut workbook = Workbook::new();
        let sheet = workbook.add_worksheet();
        for (row, cells) in (0..).zip(rows) {
            for (column, cell) in (0..).zip(cells) {
                let written = match (&cell.value, self.kinds[usize::from(column)], row % 2) {
                    (Value::Number(number), _, 0) => {
                        sheet.write_with_format(row, column, number.as_f64().unwrap(), &money)
                    }
                    (Value::String(date), "date", 0) => {
                        let date = ExcelDateTime::parse_from_str(date).unwrap();
                        sheet.write_with_format(row, column, &date, &day)
                    }
                    _ => sheet.write(row, column, &cell.text),
                };
                written.unwrap();
            }
        }
        workbook.save_to_buffer().unwrap()
    }

    fn total(&self, amount: &'static str) -> Vec<&'static str> {
        Vec::from_iter(self.kinds.iter().map(|kind| match *kind {
            "key" => "Total",
            "number" => amount,
            _ => "",
        }))
    }

    fn key_index(&self) -> usize {
        self.kinds.iter().position(|kind| *kind == "key").unwrap()
    }

    fn written_layout(&self) -> Layout {
        let columns = self.kinds.iter().enumerate().map(|(index, kind)| {
            json!({
                "heading": format!("Heading {index}"), "field": format!("f{index}"),
                "type": kind.replace("key", "text"), "unit": self.currency,
            })
        });
        let layout = json!({
            "header_row": self.title_count + 1, "locale": self.locale[0], "skip": [self.total("*")],
            "key_columns": [self.key_index() + 1], "columns": Vec::from_iter(columns),
        });
        Layout::parse(&layout.to_string()).unwrap()
    }

    /// Returns the layout that is proposed with a user's corrections, after saving it.
    fn saved_layout(&self) -> Layout {
        let mut options = options("", Layout::default());
        options.layout.set_locale(self.locale[0].parse().unwrap());
        options.key_column = format!("Heading {}", self.key_index());
        options.totals = Some(Totals::Skip);
        for (index, kind) in self.kinds.iter().enumerate() {
            options
                .renamed
                .push((format!("Heading {index}"), format!("f{index}")));
            options
                .types
                .extend(kind.parse().map(|kind| (format!("f{index}"), kind)));
        }

        let preview = Preview::of(Cursor::new(self.file()), options).unwrap();
        Layout::parse(&preview.layout().to_toml()).unwrap()
    }

    fn assert_foreign_bytes_refused(
        mut self,
        row: usize,
        column: usize,
        mut layout: Layout,
        rng: &mut ChaCha8Rng,
    ) {
        let is_legacy = self.encoding != UTF_8;
        let mut choices: Vec<&[u8]> = vec![b"M\x81ller"];
        if is_legacy {
            choices.extend(["Müller", "Søn", "Łódź", "5 €", "Иван", "東京"].map(str::as_bytes));
        } else {
            choices.push(b"M\xfcller");
        }
        self.rows[row][column].foreign = Some(pick(&choices, rng));
        layout.encoding = self.encoding.name().parse().ok();

        let reader = Reader::open(Cursor::new(self.file()), options("", layout));
        let error = reader.err().unwrap();
        assert_eq!(error.line, Some((self.title_count + 2 + row) as u64));
        assert_eq!(error.column, is_legacy.then_some(column));
    }

    /// Checks that each row gives exactly its values, or is refused with its damaged cell.
    fn assert_read_by(&self, layout: &Layout) {
        let reader = Reader::open(Cursor::new(self.file()), options("", layout.clone()));
        let outcomes = Vec::from_iter(reader.unwrap());
        assert_eq!(outcomes.len(), self.rows.len());

        let lines = self.title_count as u64 + 2..;
        for ((outcome, row), line) in outcomes.into_iter().zip(&self.rows).zip(lines) {
            let is_invalid = |index: &usize| {
                let cell = &row[*index];
                cell.value.is_null() && (!cell.text.is_empty() || *index == self.key_index())
            };
            if let Some(index) = (0..row.len()).find(is_invalid) {
                let error: Error = outcome.unwrap_err();
                assert_eq!(
                    (error.line, error.column),
                    (Some(line), Some(index)),
                    "{error}"
                );
                continue;
            }

            let entry = outcome.unwrap();
            assert_eq!(entry.key, row[self.key_index()].text.as_bytes());
            let record: Value = serde_json::from_slice(&entry.value).unwrap();
            for (index, cell) in row.iter().enumerate() {
                let found = &record[format!("f{index}")];
                assert_eq!(
                    found.as_f64().map_or(found.clone(), Value::from),
                    cell.value
                );
            }
        }
    }
}

#[test]
fn a_damaged_cell_is_refused_or_changes_no_other_value() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut table = Table::random(rng);
        let mut layout = if rng.random() {
            table.written_layout()
        } else {
            table.saved_layout()
        };
        table.assert_read_by(&layout);

        let legacy = pick(&[WINDOWS_1250, WINDOWS_1252], rng);
        let (.., lacks_letters) = legacy.encode(&[table.currency, table.locale[2]].concat());
        if table.separator.is_some() && !lacks_letters {
            table.encoding = legacy;
            layout.encoding = legacy.name().parse().ok();
        }

        let row = rng.random_range(0..table.rows.len());
        let column = rng.random_range(0..table.kinds.len());
        table.rows[row][column] = table.damaged(table.kinds[column], rng);
        table.assert_read_by(&layout);

        if table.separator.is_some() {
            table.assert_foreign_bytes_refused(row, column, layout, rng);
        }
    }
}
