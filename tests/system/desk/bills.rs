//! Imports the building project's bill as the lines of an order that both parties sign.

use std::io::{Cursor, Write};

use reqwest::Url;
use rust_xlsxwriter::{Format, Formula, Workbook};
use serde_json::{Value, json};
use zip::write::SimpleFileOptions;
use zip::{ZipArchive, ZipWriter};

use super::world::{World, problem, text};
use crate::support::{assert_messages, code, err};

const RULEBOOK: &str = include_str!("../../../examples/construction/rulebook.toml");

/// Returns a bill of `count` lines, each of 2.5 metres at £1,250.40, which makes £3,126.
fn bill(count: u32) -> Vec<u8> {
    let pounds = Format::new().set_num_format("[$£-809]#,##0.00");
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet
        .merge_range(0, 0, 0, 5, "Bill of quantities", &Format::new())
        .unwrap();
    sheet
        .write_row(1, 0, ["Project", "Harbour Quay", "Date", "01/03/2027"])
        .unwrap();
    sheet
        .write_row(3, 0, ["Item", "Work", "Qty", "UoM", "Price", "Amount £"])
        .unwrap();
    sheet.write(4, 1, "Containment").unwrap();

    let end = 5 + count;
    for row in 5..end {
        sheet.write(row, 0, format!("1.{}", row - 4)).unwrap();
        sheet
            .write(row, 1, "Cable tray, 300 mm, galvanised")
            .unwrap();
        sheet.write(row, 2, 2.5).unwrap();
        sheet.write(row, 3, "m").unwrap();
        sheet.write_with_format(row, 4, 1250.4, &pounds).unwrap();
        sheet.write_with_format(row, 5, 3126, &pounds).unwrap();
    }
    sheet.write(6, 4, "£1,250.40").unwrap();
    sheet.write(end, 1, "Total").unwrap();
    let total = Formula::new(format!("SUM(F6:F{end})")).set_result((3126 * count).to_string());
    sheet.write_with_format(end, 5, total, &pounds).unwrap();
    workbook.save_to_buffer().unwrap()
}

/// Returns a bill whose 20,000 styles each make the parser copy a format of 30 KB.
fn bill_that_needs_600_megabytes() -> Vec<u8> {
    const STYLES: &str = "xl/styles.xml";
    let mut bill = ZipArchive::new(Cursor::new(bill(2))).unwrap();
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    let styles_index = bill.index_for_name(STYLES);
    for index in (0..bill.len()).filter(|index| Some(*index) != styles_index) {
        copy.raw_copy_file(bill.by_index(index).unwrap()).unwrap();
    }

    let format = format!(
        "<numFmt numFmtId='200' formatCode='d{}'/>",
        "0".repeat(30_000)
    );
    let styles = "<xf numFmtId='200'/>".repeat(20_000);
    let text =
        format!("<styleSheet><numFmts>{format}</numFmts><cellXfs>{styles}</cellXfs></styleSheet>");
    copy.start_file(STYLES, SimpleFileOptions::default())
        .unwrap();
    copy.write_all(text.as_bytes()).unwrap();
    copy.finish().unwrap().into_inner()
}

/// Has the payee accept an agreement, and checks the order that it then reads.
fn accept(world: &World, id: &str, number: &str, count: u32) {
    world.run("bob", &format!("agreement accept {id} --as bob"));
    let order = world.run("bob", &format!("get orders/{number} --as bob"));
    let order: Value = serde_json::from_str(&order).unwrap();

    assert_eq!(order["start"], "2027-03-01");
    assert_eq!(order["sum"].as_f64(), Some(f64::from(3126 * count)));
    let lines = (1..=count).map(|line| {
        json!({
            "ref": format!("1.{line}"), "description": "Cable tray, 300 mm, galvanised",
            "quantity": 2.5, "unit": "m", "rate": 1250.4,
        })
    });
    assert_eq!(order["items"], Value::from_iter(lines));
}

#[tokio::test]
async fn a_bill_becomes_an_order_that_both_parties_sign() {
    // Two of the project's companies are enough.
    let rulebook = RULEBOOK.replace("mason", "alice").replace("sparks", "bob");
    let mut rulebook: toml::Table = rulebook.parse().unwrap();
    rulebook.retain(|name, _| matches!(name, "edition" | "time_zone" | "spaces"));
    let world = World::with_rulebook(&format!("members = ['alice', 'bob']\n{rulebook}"));

    let import = "import bill.xlsx --prefix orders/ --as alice";
    let fails = |options: &str, exit: i32, pattern: &str| {
        let output = world
            .command("alice", &format!("{import} {options}"))
            .output()
            .unwrap();
        assert_eq!(code(&output), exit, "{}", err(&output));
        assert_messages(&err(&output), exit, pattern);
    };
    world.place.write("bill.xlsx", bill(20));
    fails(
        "--lines items --save-layout first.toml",
        2,
        "invalid_sheet: no column has the field",
    );
    fails(
        "--layout first.toml --save-layout bill.toml --locale en-GB --skip-like 5 --totals skip \
         --rename item=ref,work=description,qty=quantity,uom=unit,price=rate --omit 6 \
         --constant number=E1 --constant title=Power --constant start=01/03/2027 \
         --constant payer=alice --constant payee=bob",
        1,
        "rule: both parties sign an order*--with",
    );

    let proposing = format!("{import} --layout bill.toml --with bob");
    world.run("alice", &format!("{proposing} --dry-run"));
    assert!(!world.run("bob", "agreement list bob").contains("orders/"));
    accept(&world, &world.run("alice", &proposing), "E1", 20);
    let again = world.run("alice", &format!("{proposing} -o json"));
    assert_eq!(
        serde_json::from_str::<Value>(&again).unwrap()["unchanged"],
        1
    );

    // The next bill is longer, and goes through the desk with the same layout.
    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write * --approve *");
    let upload = async |route: &str, layout: &str| {
        let url = Url::parse_with_params(&desk.url, [("layout", layout)]).unwrap();
        let path = format!("/v1/spaces/orders/{route}?{}", url.query().unwrap());
        erp.upload_bytes(&path, bill(400)).await
    };
    assert_eq!(
        problem(upload("import-layouts", "line = 1").await),
        "invalid"
    );
    let path = "/v1/spaces/orders/import-previews";
    let refusal = erp
        .upload_bytes(path, bill_that_needs_600_megabytes())
        .await
        .unwrap_err();
    assert!(
        text(&refusal["message"]).contains("too much memory"),
        "{refusal}"
    );

    let saved = world.place.read("bill.toml");
    let mut layout = upload("import-layouts", &saved).await.unwrap()["layout"].take();
    layout["constants"]["number"] = "E2".into();

    let preview = upload("import-previews", &layout.to_string())
        .await
        .unwrap();
    assert_eq!(preview["skipped"], 4);
    assert_eq!(
        preview["agreement"]["parties"],
        json!(["bob"]),
        "{}",
        preview["problems"]
    );
    let proposed = erp
        .post("/v1/proposals", &preview["agreement"])
        .await
        .unwrap();
    accept(&world, text(&proposed["id"]), "E2", 400);

    layout["columns"][4]["unit"] = "EUR".into();
    let preview = upload("import-previews", &layout.to_string())
        .await
        .unwrap();
    assert_eq!(preview["problems"][0]["cell"], "E6");
    assert_eq!(preview.get("agreement"), None);

    // A layout cannot publish a private field as a key.
    let layout = "key_columns = [1]\ncolumns = [{ heading = 'S', field = 'sum' }]";
    let url =
        Url::parse_with_params(&desk.url, [("layout", layout), ("existing", "update")]).unwrap();
    let path = format!("/v1/spaces/orders/import-previews?{}", url.query().unwrap());
    let refusal = erp.upload(&path, "S\n5").await.unwrap_err();
    assert!(
        text(&refusal["message"]).contains("sum is private"),
        "{refusal}"
    );
}
