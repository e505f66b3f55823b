//! Fuzzes our own code around `calamine`: number formats, merged and repeated cells, and the bound
//! on a workbook's size.
//!
//! A mutated ZIP file would only fail its checksums, so the input is XML that this target packs. It
//! is the styles and the sheet of an `.xlsx` file with a zero byte between them, or otherwise the
//! content of an `.ods` file.

use std::io::{Cursor, Write};

use consortium_sheets::{Options, Preview, Reader};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use crate::budget::{Budget, Cost};
use crate::{Run, Target};

const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
/// Further rows can only be repetitions.
const ROWS_MAX: usize = 10_000;

/// The fuzz target that imports its input as a workbook.
pub const WORKBOOKS: Target = Target {
    name: "workbooks",
    budget: Budget {
        // Only the product's child process bounds what `calamine` copies for each style.
        fixed: Cost {
            peak_bytes: 1 << 30,
            allocated_bytes: 16 << 30,
            time_ns: 60_000_000_000,
        },
        ..Budget::PARSER
    },
    seeds,
    body,
};

fn body(input: &[u8]) -> Run {
    let file = match memchr::memchr(0, input) {
        Some(end) => xlsx(&input[..end], &input[end + 1..]),
        None => ods(input),
    };
    let options = Options {
        key_column: "key".into(),
        ..Options::default()
    };
    let Ok(reader) = Preview::of(Cursor::new(file), options).and_then(Reader::new) else {
        return Run::accepted_if(false);
    };

    let mut last_line = 0;
    for entry in reader.take(ROWS_MAX).flatten() {
        assert!(entry.line > last_line, "rows must have ascending lines");
        assert!(!entry.key.is_empty());
        last_line = entry.line;
    }
    Run::accepted_if(last_line > 0)
}

fn xlsx(styles: &[u8], sheet: &[u8]) -> Vec<u8> {
    let link = |kind: &str, target: &str| {
        let attributes = format!("Id='r' Type='{RELATIONSHIPS}/{kind}' Target='{target}'");
        format!("<Relationships><Relationship {attributes}/></Relationships>").into_bytes()
    };
    let workbook = b"<workbook><sheets><sheet name='a' r:id='r'/></sheets></workbook>";
    zipped(&[
        ("_rels/.rels", &link("officeDocument", "xl/workbook.xml")),
        ("xl/_rels/workbook.xml.rels", &link("worksheet", "a.xml")),
        ("xl/workbook.xml", workbook),
        ("xl/styles.xml", styles),
        ("xl/a.xml", sheet),
    ])
}

fn ods(content: &[u8]) -> Vec<u8> {
    zipped(&[
        (
            "mimetype",
            b"application/vnd.oasis.opendocument.spreadsheet",
        ),
        ("META-INF/manifest.xml", b"<manifest:manifest/>"),
        ("content.xml", content),
    ])
}

fn zipped(parts: &[(&str, &[u8])]) -> Vec<u8> {
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in parts {
        zip.start_file(*name, options).expect("the names differ");
        zip.write_all(bytes).expect("memory is writable");
    }
    zip.finish().expect("memory is writable").into_inner()
}

fn seeds() -> Vec<Vec<u8>> {
    let xlsx = "<styleSheet><numFmts>\
        <numFmt numFmtId='164' formatCode='[&lt;=99999]00000;&quot;0&quot;#\\-0000'/>\
        <numFmt numFmtId='165' formatCode='_([$$-409]* #,##0.00;[Red]-0'/></numFmts>\
        <cellXfs><xf numFmtId='0'/><xf numFmtId='164'/><xf numFmtId='165'/><xf numFmtId='14'/>\
        </cellXfs></styleSheet>\0<worksheet><sheetData>\
        <row><c t='str'><v>key</v></c><c t='str'><v>price</v></c><c t='str'><v>due</v></c></row>\
        <row r='2'><c r='A2' s='1'><v>7</v></c><c s='2'><f>1+1</f><v>2</v></c>\
        <c s='3'><v>46095.5</v></c></row>\
        <row hidden='1'><c s='1'><v>1234567</v></c><c s='2'><v>-1.5E-3</v></c></row></sheetData>\
        <mergeCells><mergeCell ref='C2:C3'/></mergeCells></worksheet>";
    let ods = "<body><table:table table:name='a'><table:table-row>\
        <table:table-cell office:value-type='string'><text:p>key</text:p></table:table-cell>\
        <table:table-cell office:value-type='string'><text:p>a<text:s text:c='2'/>b</text:p>\
        </table:table-cell></table:table-row><table:table-row table:number-rows-repeated='1'>\
        <table:table-cell office:value='7' table:number-rows-spanned='1'><text:p>007</text:p>\
        </table:table-cell><table:table-cell office:currency='EUR' office:value='6'/>\
        <table:table-cell table:number-columns-repeated='9'/></table:table-row>\
        </table:table></body>";
    vec![xlsx.into(), ods.into()]
}
