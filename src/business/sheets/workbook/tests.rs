//! Writes small workbooks as XML, and reads them.

use std::io::{Cursor, Write};

use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::tests::{assert_fails, notes, read};

const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
/// The styles 1 to 4 are a date, a time, five digits and an invoice number.
const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="00000"/>
    <numFmt numFmtId="165" formatCode="&quot;R&quot;\-000"/></numFmts><cellXfs><xf numFmtId="0"/>
    <xf numFmtId="14"/><xf numFmtId="20"/><xf numFmtId="164"/><xf numFmtId="165"/></cellXfs>
    </styleSheet>"#;

fn zipped(parts: &[(String, String)]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in parts {
        zip.start_file(name, SimpleFileOptions::default()).unwrap();
        zip.write_all(text.as_bytes()).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

/// Returns the XML for rows like `a|<v>1</v>`. A cell's attributes come before a `>`.
fn rows(rows: &[&str]) -> String {
    let cell = |cell: &str| match cell {
        "" => "<c/>".to_owned(),
        _ if cell.starts_with('<') => format!("<c>{cell}</c>"),
        _ if cell.contains('>') => format!("<c {cell}</c>"),
        _ => format!("<c t='inlineStr'><is><t>{cell}</t></is></c>"),
    };
    let row = |row: &&str| format!("<row>{}</row>", String::from_iter(row.split('|').map(cell)));
    let rows = String::from_iter(rows.iter().map(row));
    format!("<dimension ref='A1:XFD1048576'/><sheetData>{rows}</sheetData>")
}

/// Returns a workbook. Each sheet has its attributes and its content. `others` replace parts.
fn xlsx(properties: &str, sheets: &[(&str, &str)], others: &[(&str, &str)]) -> Vec<u8> {
    let link = |id: usize, kind: &str, target: &str| {
        format!("<Relationship Id='r{id}' Type='{RELATIONSHIPS}/{kind}' Target='{target}'/>")
    };
    let mut parts = Vec::new();
    let (mut links, mut list) = (String::new(), String::new());
    for (id, (attributes, content)) in sheets.iter().enumerate() {
        links += &link(id, "worksheet", &format!("{id}.xml"));
        list += &format!("<sheet {attributes} r:id='r{id}'/>");
        let sheet = format!("<worksheet>{content}</worksheet>");
        parts.push((format!("xl/{id}.xml"), sheet));
    }

    let main = link(0, "officeDocument", "xl/workbook.xml");
    for (name, links) in [("_rels/.rels", main), ("xl/_rels/workbook.xml.rels", links)] {
        let text = format!("<Relationships>{links}</Relationships>");
        parts.push((name.into(), text));
    }
    let text = format!("<workbook><workbookPr {properties}/><sheets>{list}</sheets></workbook>");
    parts.push(("xl/workbook.xml".into(), text));
    parts.push(("xl/styles.xml".into(), STYLES.into()));
    for (name, text) in others {
        parts.retain(|part| part.0 != *name);
        parts.push(((*name).into(), (*text).into()));
    }
    zipped(&parts)
}

fn one_sheet(content: &str) -> Vec<u8> {
    xlsx("", &[("name='Data'", content)], &[])
}

/// Returns a workbook with one sheet, and with `text` as its part `name`.
fn with_part(cells: &[&str], name: &str, text: &str) -> Vec<u8> {
    xlsx("", &[("name='a'", &rows(cells))], &[(name, text)])
}

/// Returns a workbook with one sheet. `row` and `cell` are short for the elements of a table.
fn ods(rows: &str) -> Vec<u8> {
    let rows = rows
        .replace("<row", "<table:table-row")
        .replace("</row", "</table:table-row")
        .replace("<cell", "<table:table-cell")
        .replace("</cell", "</table:table-cell");
    let content = format!("<body><table:table table:name='Data'>{rows}</table:table></body>");
    let parts = [
        ("mimetype", "application/vnd.oasis.opendocument.spreadsheet"),
        ("META-INF/manifest.xml", "<manifest:manifest/>"),
        ("content.xml", &content),
    ];
    zipped(&parts.map(|(name, text)| (name.into(), text.into())))
}

fn text(text: &str) -> String {
    format!("<cell office:value-type='string'><text:p>{text}</text:p></cell>")
}

fn number(value: &str, shown: &str) -> String {
    format!("<cell office:value='{value}'><text:p>{shown}</text:p></cell>")
}

/// Returns a workbook with the columns `id` and `x`, and a row for each id and cell.
fn ods_of(cells: &[(&str, &str)]) -> Vec<u8> {
    let mut rows = format!("<row>{}{}</row>", text("id"), text("x"));
    for (id, cell) in cells {
        rows += &format!("<row>{}{cell}</row>", text(id));
    }
    ods(&rows)
}

/// Returns the entries of a file whose only row has the id `k`, and `json` in the column `x`.
fn entry(json: &str) -> [String; 1] {
    [format!(r#"c/k {{"id":"k","x":{json}}}"#)]
}

#[test]
fn a_cell_of_a_workbook_keeps_its_type_whatever_the_locale() {
    let entries = |properties: &str, cell: &str, words: &str| {
        let content = rows(&["Title", "", "ID|X", &format!("k|{cell}")]);
        read(xlsx(properties, &[("name='Data'", &content)], &[]), words)
    };

    for (cell, words, want) in [
        ("<v>1.234</v>", "locale=de", "1.234"),
        ("<v>0.30000000000000004</v>", "", "0.3"),
        ("<v>-1.5E-3</v>", "", "-0.0015"),
        ("<v>400638133393112</v>", "x:text", r#""400638133393112""#),
        ("<v>1E+20</v>", "x:number", "100000000000000000000"),
        ("<f>1+1</f><v>2</v>", "", "2"),
        ("12345", "", r#""12345""#),
        ("t='b'><v>1</v>", "x:boolean", "true"),
        ("1.250,50", "x:number", "1250.50"),
        ("s='3'><v>1234</v>", "", r#""01234""#),
        ("s='4'><v>7</v>", "", r#""R-007""#),
        ("s='1'><v>46095</v>", "locale=en-US", r#""2026-03-14""#),
        (
            "s='1'><v>46095.395833333336</v>",
            "",
            r#""2026-03-14T09:30:00Z""#,
        ),
        ("s='2'><v>0.39583333333333331</v>", "", r#""09:30:00""#),
    ] {
        assert_eq!(entries("", cell, words), entry(want));
    }
    let from_1904 = entries("date1904='1'", "s='1'><v>44633</v>", "");
    assert_eq!(from_1904, entry(r#""2026-03-14""#));

    for (cell, words, pattern) in [
        (
            "t='e'><f>1/0</f><v>#DIV/0!</v>",
            "",
            "line 4*#DIV/0!*--omit",
        ),
        ("<f>1+1</f><v/>", "", "line 4*not been calculated"),
        ("<v>4111111111111110</v>", "x:text", "line 4*rounded"),
        ("<v>12345678901234567</v>", "x:number", "line 4*rounded"),
        ("s='1'><v>-1</v>", "", "line 4*#####"),
    ] {
        assert_fails(&entries("", cell, words), pattern);
        assert_eq!(entries("", cell, "omit=x"), [r#"c/k {"id":"k"}"#]);
    }
}

#[test]
fn a_merged_text_belongs_to_each_row_and_a_merged_amount_is_an_error() {
    let file = |cell: &str| {
        let content = rows(&["id|x", &format!("1|{cell}"), "2|unseen", "", "3"]);
        let content = content.replace("<row>", "<row hidden='1'>");
        one_sheet(&(content + "<mergeCells><mergeCell ref='B2:B4'/></mergeCells>"))
    };
    let want = [
        r#"c/1 {"id":"1","x":"Ada"}"#,
        r#"c/2 {"id":"2","x":"Ada"}"#,
        r#"c/3 {"id":"3"}"#,
    ];
    assert_eq!(read(file("Ada"), ""), want);
    assert!(notes(file("Ada"), "").contains("hidden rows"));
    assert_fails(&read(file("<v>5</v>"), "")[1..2], "line 3*merged");
}

#[test]
fn a_sheet_must_be_chosen_if_several_have_data() {
    let [empty, first, second] = [rows(&[]), rows(&["id", "1"]), rows(&["id", "2"])];
    let file = |state: &str| {
        let last = format!("name='April' state='{state}'");
        let sheets = [
            ("name='Empty'", &empty),
            ("name='March'", &first),
            (&last, &second),
        ];
        xlsx("", &sheets.map(|(one, other)| (one, other.as_str())), &[])
    };

    assert_eq!(read(file("hidden"), ""), [r#"c/1 {"id":"1"}"#]);
    assert!(notes(file("hidden"), "").contains("only the sheet \"March\""));
    assert_fails(&read(file("visible"), ""), "\"March\", \"April\"*--sheet");
    assert_fails(&read(file("visible"), "sheet=May"), "no sheet*\"March\"");
    for words in ["sheet=april", "sheet=3"] {
        assert_eq!(read(file("visible"), words), [r#"c/2 {"id":"2"}"#]);
    }
}

#[test]
fn an_export_can_be_saved_as_a_workbook() {
    let file = one_sheet(&rows(&["key|value.id|value.n", "a|'007|<v>1.234</v>"]));
    let want = [r#"c/007 {"id":"007","n":1.234}"#];
    assert_eq!(read(file, "locale=de"), want);
}

#[test]
fn an_open_document_sheet_has_repeated_merged_and_padded_cells() {
    let header = ["id", "a", "b", "due", "who"].map(text).concat();
    let file = ods(&format!(
        "<row table:number-rows-repeated='2'><cell/></row><row><cell/>{header}</row>
         <row><cell/><cell office:value-type='float' office:value='7'><text:p>007</text:p></cell>
           <cell office:value='0.5' table:number-columns-repeated='2'><text:p>0,5</text:p></cell>
           <cell office:date-value='2026-03-14T09:30:00'/>
           <cell office:string-value='Ada' table:number-rows-spanned='4'/>
           <cell table:number-columns-repeated='16000'/></row>
         <row table:number-rows-repeated='2'><cell/></row>
         <row><cell/><cell office:value='8'/><cell/><cell/>
           <cell office:date-value='2026-03-15'/><table:covered-table-cell/></row>
         <row><cell/><cell office:value='9'/><cell table:formula='of:=1+1'/></row>
         <row table:number-rows-repeated='1048000'><cell table:number-columns-repeated='16384'/>
         </row>"
    ));

    let entries = read(file, "zone=+1 totals=keep");
    let want = [
        r#"c/007 {"a":0.5,"b":0.5,"due":"2026-03-14T09:30:00+01:00","id":"007","who":"Ada"}"#,
        r#"c/8 {"due":"2026-03-15T00:00:00+01:00","id":"8","who":"Ada"}"#,
    ];
    assert_eq!(entries[..2], want);
    assert_fails(&entries[2..], "line 8*not been calculated");
}

#[test]
fn a_number_of_an_open_document_sheet_can_be_shown_as_something_else() {
    for (value, shown, want) in [
        ("1", "WAHR", r#""true""#),
        ("123", "R-123", r#""R-123""#),
        ("123", "CHF 123", "123"),
        ("-123", "-123", "-123"),
        ("1234", "1 234", "1234"),
        ("0.05", "005", "0.05"),
    ] {
        let file = ods_of(&[("k", &number(value, shown))]);
        let words = if want.starts_with('"') { "x:text" } else { "" };
        assert_eq!(read(file, words), entry(want));
    }
}

#[test]
fn a_small_file_that_expands_to_huge_rows_is_refused() {
    let long = "a".repeat(30_000);
    let strings = format!("<sst><si><t>{long}</t></si></sst>");
    let repeated = |rows: u32, columns: u32, cell: &str| {
        let cell = cell.replace(
            "<cell",
            &format!("<cell table:number-columns-repeated='{columns}'"),
        );
        ods(&format!(
            "<row table:number-rows-repeated='{rows}'>{cell}</row>"
        ))
    };

    for file in [
        with_part(&["t='s'><v>0</v>"; 200], "xl/sharedStrings.xml", &strings),
        repeated(1_000_000, 90, &text("a")),
        repeated(100, 10, &text(&long)),
        repeated(100, 10, &text("<text:s text:c='30000'/>")),
        repeated(u32::MAX, 16_000, "<cell office:value='1'/>"),
    ] {
        assert!(file.len() < 20_000);
        assert_fails(&read(file, ""), "when it is unpacked*CSV UTF-8");
    }
}

#[test]
fn a_damaged_workbook_is_an_error_and_never_a_panic() {
    for file in [
        one_sheet(&rows(&["id", "<v>7</v>"])),
        ods_of(&[("k", &number("7", "07"))]),
    ] {
        let whole = read(&file, "");
        assert!(whole[0].starts_with("c/"), "{whole:?}");
        for index in (4..file.len()).step_by(7) {
            let mut damaged = file.clone();
            damaged[index] ^= 0x55;
            let entries = read(damaged, "");
            assert!(entries == whole || entries[0].contains(" -> "), "{index}");
        }
    }
    assert_fails(&read(b"\xd0\xcf\x11\xe0", ""), ".xls*password");
}

/// Returns a workbook whose styles 3 and 4 have the two `formats`.
fn with_formats(formats: [&str; 2], cells: &[&str]) -> Vec<u8> {
    let [first, second] = formats.map(|format| format.replace('<', "&lt;").replace('"', "&quot;"));
    let styles = STYLES
        .replace("00000", &first)
        .replace(r"&quot;R&quot;\-000", &second);
    with_part(cells, "xl/styles.xml", &styles)
}

#[test]
fn a_column_of_a_workbook_can_have_only_one_currency() {
    let cells = ["id|x", "1|s='3'><v>5</v>", "2|s='4'><v>6</v>"];
    let amount = |code: &str| {
        format!("<cell office:currency='{code}' office:value='6'><text:p>6,00</text:p></cell>")
    };

    for file in [
        with_formats(["[$€-407]#,##0.00", "[$USD] #,##0.00"], &cells),
        with_formats([r#"_("$"* #,##0.00_)"#, r#"0.00\ "USD";\-0.00"#], &cells),
        ods_of(&[("1", &amount("EUR")), ("2", &amount("USD"))]),
    ] {
        assert_fails(&read(&file, ""), "line 3*USD*another currency");
    }

    for (formats, is_same) in [
        (["[$€-407]0.00", r#"0.00 "EUR""#], true),
        (["[$€-407]0.00", "[$-409]0.00"], true),
        (["[$$-1009]0.00", "0.00 [$$-0c0c]"], true),
        (["[$$-409]0.00", "[$$-1009]0.00"], false),
        (["0.00 [$kr-414]", "0.00 [$kr-41D]"], false),
    ] {
        let found = read(with_formats(formats, &cells), "");
        assert_eq!(found[1] == r#"c/2 {"id":"2","x":6}"#, is_same, "{found:?}");
    }
}

#[test]
fn a_format_must_agree_with_the_declared_unit() {
    for (field, format, want) in [
        ("tax", "0%", r#""tax":7}"#),
        ("tax", "0.00\"%\"", r#""tax":0.07}"#),
        ("amount", "[$£-809]0.00", r#""amount":0.07,"#),
        ("amount", "[$€-407]0.00", "must be in GBP"),
        ("amount", "0%", "must be in GBP"),
    ] {
        let file = with_formats(
            [format, "0"],
            &[&format!("id|{field}"), "a|s='3'><v>0.07</v>"],
        );
        let rows = read(file, "in=claims/");
        assert!(rows[0].contains(want), "{format}: {rows:?}");
    }
}

#[test]
fn zeros_that_stand_in_for_the_results_of_a_column_are_refused() {
    let excel = |flag: u8, last: &str| {
        let last = format!("2|{last}|<f>A1</f><v>5</v>");
        let cells = ["id|x|y", "1|<f>A1</f><v>0</v>|<f>A1</f><v>5</v>", &last];
        let workbook = format!(
            "<workbook><sheets><sheet name='a' r:id='r0'/></sheets>\
             <calcPr fullCalcOnLoad='{flag}'/></workbook>"
        );
        with_part(&cells, "xl/workbook.xml", &workbook)
    };
    let formula = "<cell table:formula='of:=1+2' office:value='0'><text:p>0</text:p></cell>";
    let [zero, five] = ["<f>A1</f><v>0</v>", "<f>A1</f><v>5</v>"];

    for file in [
        excel(0, zero),
        excel(1, five),
        excel(1, zero),
        ods_of(&[("1", formula)]),
    ] {
        assert_fails(&read(&file, "")[..1], "0 in place of*cell B2*x=number");
        assert!(read(&file, "x:number")[0].starts_with(r#"c/1 {"id":"1","x":0"#));
    }
    assert!(read(excel(0, five), "")[0].starts_with(r#"c/1 {"id":"1","x":0"#));
}

#[test]
fn an_id_has_the_shown_text_in_both_kinds_of_workbook() {
    let phone = "[<=9999999]###-####;(###) ###-####";
    for (format, value, shown) in [
        ("(000) 000-0000", "5551234567", "(555) 123-4567"),
        (phone, "5551234567", "(555) 123-4567"),
        (phone, "1234567", "123-4567"),
        ("[Red]00000_)", "1234", "01234"),
        (r"\0##\ #######", "301234567", "030 1234567"),
        (r#""+1 "000-0000"#, "1234567", "+1 123-4567"),
        ("+00 000 000", "49301234", "+49 301 234"),
        (r#""INV-2026-"0"#, "17", "INV-2026-17"),
        (r#""INV-"0000"/26""#, "17", "INV-0017/26"),
        (r#""B2B-"000"#, "17", "B2B-017"),
        (r#""Q1-"0"#, "17", "Q1-17"),
        (r#""Q1-"0.0"#, "17.5", "Q1-17.5"),
        (r#""2026/"000"#, "17", "2026/017"),
        (r#"0000"-A1""#, "17", "0017-A1"),
        (r#"00"."00"."00"#, "123456", "12.34.56"),
        ("00.00", "1.5", "01.50"),
        ("0.00", "1.1", "1.10"),
        (r#"0.0# "kg""#, "2", "2.0 kg"),
    ] {
        let row = format!("k|s='4'><v>{value}</v>");
        for file in [
            with_formats(["0", format], &["id|x", &row]),
            ods_of(&[("k", &number(value, shown))]),
        ] {
            assert_eq!(
                read(file, "x:text"),
                entry(&format!("\"{shown}\"")),
                "{format}"
            );
        }
    }
}

#[test]
fn a_subtotal_is_a_total_even_if_it_is_not_the_sum_of_the_rows() {
    let subtotal = "<f>SUBTOTAL(109,B2:B3)</f><v>5</v>";
    let last = format!("Visible|{subtotal}");
    let file = |first: &str| one_sheet(&rows(&["id|x", first, "B|<v>7</v>", &last]));

    assert_fails(&read(file("A|<v>5</v>"), ""), "line 4*subtotal");
    let in_every_row = read(file(&format!("A|{subtotal}")), "");
    assert_eq!(in_every_row[2], r#"c/Visible {"id":"Visible","x":5}"#);
}

#[test]
fn a_merged_integer_is_an_error_unless_it_is_part_of_the_key() {
    let file = |cell: &str| {
        let content = rows(&["id|cents", &format!("a|{cell}"), "b"]);
        one_sheet(&(content + "<mergeCells><mergeCell ref='B2:B3'/></mergeCells>"))
    };
    for cell in ["<v>5</v>", "5"] {
        assert_fails(
            &read(file(cell), "cents:integer totals=keep"),
            "line 3*merged",
        );
        let entries = read(file(cell), "key=cents,id cents:integer");
        assert_eq!(entries[1], r#"c/5/b {"cents":5,"id":"b"}"#);
    }
}

#[test]
fn an_open_document_cell_has_its_own_text_only() {
    let frame = "<draw:frame><draw:text-box><text:p>box</text:p></draw:text-box></draw:frame>";
    let comment = "<office:annotation><text:p>note</text:p></office:annotation>";
    let own = "<text:p>a<text:s/>&amp;</text:p><text:p>&#98;</text:p>";
    let string = "office:value-type='string'";

    for (attributes, content, want) in [
        (string, [frame, own], r#","x":"a &\nb""#),
        (string, [own, frame], r#","x":"a &\nb""#),
        ("", [comment, own], r#","x":"a &\nb""#),
        (string, [frame, ""], ""),
        ("", [frame, comment], ""),
    ] {
        let cell = format!("<cell {attributes}>{}</cell>", content.concat());
        let file = ods_of(&[("k", &cell)]);
        assert_eq!(read(file, ""), [format!(r#"c/k {{"id":"k"{want}}}"#)]);
    }
}

#[test]
fn numbers_with_different_labels_are_refused() {
    let sides = r#"0.00" Dr";0.00" Cr""#;
    let sizes = r#"[<1000]0" kg";0.0," t""#;
    for (formats, value, shown) in [
        (["General", r#"General" Cr""#], "7", ["5", "7 Cr"]),
        ([sides, sides], "-7", ["5.00 Dr", "7.00 Cr"]),
        ([sizes, sizes], "7500", ["5 kg", "7,5 t"]),
        (["0 [$€-407]", r"0 \T[$€-407]"], "7", ["5 €", "7 T€"]),
        (["0.00", r"0.00\-"], "7", ["5.00", "7.00-"]),
        (["▲0", "▼0"], "7", ["▲5", "▼7"]),
    ] {
        let last = format!("2|s='4'><v>{value}</v>");
        for file in [
            with_formats(formats, &["id|x", "1|s='3'><v>5</v>", &last]),
            ods_of(&[
                ("1", &number("5", shown[0])),
                ("2", &number(value, shown[1])),
            ]),
        ] {
            let entries = read(&file, "x:number");
            assert!(
                entries.iter().any(|entry| entry.contains("unit or label")),
                "{entries:?}"
            );
        }
    }
}

#[test]
fn numbers_with_one_unit_stay_numbers() {
    let format = r#"#,##0" kg";\-#,##0" kg";"nil";@"#;
    let cells = [
        "id|x",
        "1|s='3'><v>5</v>",
        "2|s='3'><v>-6</v>",
        "3|s='3'><v>0</v>",
    ];
    let file = with_formats([format, "0"], &cells);
    assert_eq!(read(&file, "x:number")[1], r#"c/2 {"id":"2","x":-6}"#);
    assert_eq!(read(&file, "x:text")[1], r#"c/2 {"id":"2","x":"-6 kg"}"#);
}

#[test]
fn a_built_in_format_tells_dates_from_durations() {
    for (id, number, want) in [
        (71, "46095", "2026-03-14"),
        (81, "46095", "2026-03-14"),
        (77, "46095.5", "2026-03-14T12:00:00Z"),
        (75, "0.5", "12:00:00"),
        (79, "1.5", "36:00:00"),
        (20, "1.5", "36:00:00"),
        (20, "46095.5", "2026-03-14T12:00:00Z"),
        (22, "1.5", "1900-01-01T12:00:00Z"),
    ] {
        let styles = STYLES.replace("\"14\"", &format!("\"{id}\""));
        let row = format!("k|s='1'><v>{number}</v>");
        let file = with_part(&["id|x", &row], "xl/styles.xml", &styles);
        assert_eq!(read(file, ""), entry(&format!("\"{want}\"")), "{id}");
    }
}
