//! Tests of the line with which a client requests its name.

use consortium_membership::register::Act;

use super::*;
use crate::ledger::Clients;
use crate::testing::{APPLICATION, TestLedger, key};

const CHAIN: Digest = Digest([9; 32]);

fn sample() -> ClientNameRequest {
    let name_request = NameRequest::make(&CHAIN, "alice", "shop", &key(1));
    ClientNameRequest::with_reading_key(name_request, &key(1), &CHAIN, None, Height(0))
}

fn first_offer(line: &mut ClientNameRequest) -> &mut Offer {
    &mut line.announcement.as_mut().expect("a reading key").offer
}

#[test]
fn a_line_begins_with_the_name_request_alone_and_both_forms_are_read() {
    let long = sample().to_string();
    let short = ClientNameRequest::alone(sample().name_request).to_string();
    assert!(long.starts_with(&format!("{short}:")));
    assert!(long.len() < 4_000, "{}", long.len());

    let parse = |line: &str| ClientNameRequest::parse(line).map(|parsed| parsed.to_string());
    for (line, want) in [
        (&long[..], Ok(long.clone())),
        (&short[..], Ok(short.clone())),
        ("shop", Err(name_request::ParseError::NoKey.into())),
        (
            &short[..64],
            Err(name_request::ParseError::NoSignature.into()),
        ),
        (&long[..500], Err(ParseError::Announcement)),
    ] {
        assert_eq!(parse(line), want, "{line}");
    }
}

#[test]
fn a_line_can_carry_only_an_announcement() {
    let mut line = sample();
    let put = consortium_records::Transaction::default().put("a", "1");
    let put = Operation::Transact(put).to_bytes().expect("it encodes");
    first_offer(&mut line).operation = put.into();

    let parsed = ClientNameRequest::parse(&line.to_string());
    assert_eq!(parsed.err(), Some(ParseError::Announcement));
}

#[test]
fn every_height_up_to_the_last_has_an_expiry_that_the_ledger_accepts() {
    for (start, blocks_max, step) in [(0, 16, 1), (77, 1_000, 50), (5_000_123, 100_000, 1_000)] {
        let expiries = Expiries::after(Height(start), blocks_max);
        let mut line = sample();
        line.announcement.as_mut().expect("a reading key").expiries = expiries;
        let last = line.last_height().expect("a reading key").0;
        assert!(last >= start + 11 * blocks_max);

        let heights = (start..last).step_by(step.min(97) as usize);
        for height in heights.chain([last]) {
            let (_, Height(expiry)) = expiries.valid_at(Height(height)).expect("a range");
            assert!(height < expiry && expiry <= height + blocks_max, "{height}");
            assert!(step == 1 || expiry % step != 0, "{height}");
        }
        assert_eq!(expiries.valid_at(Height(last + 1)), None);
    }
}

#[tokio::test]
async fn a_member_announces_the_holders_reading_key_and_no_other() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let ledger = members.connect();
    let genesis = ledger.genesis.as_ref();
    let chain = ledger.chain().await.expect("a genesis file");
    let member = &ledger.signers().await.expect("a list").signers[0].name;
    let identity = consortium_datadir::keys::identity(&members.dir(0)).expect("its key");

    let name_request = NameRequest::make(&chain, member, "shop", &key(1));
    let act = Act::ListClient("shop".into(), name_request);
    let named = ledger.records_submit(identity, act.to_bytes().into()).await;
    assert_eq!(named.expect("a result").result.expect("durable").code, 0);

    let line = |holder: u8, height: u64| {
        ClientNameRequest::with_reading_key(
            name_request,
            &key(holder),
            &chain,
            genesis,
            Height(height),
        )
    };
    let mut substituted = line(1, 0);
    first_offer(&mut substituted).operation = first_offer(&mut line(2, 0)).operation.clone();
    for (wrong, want) in [
        (ClientNameRequest::alone(name_request), "NotCarried"),
        (line(1, 9_000_000), "OtherHeight"),
        (line(2, 0), "NotSigned"),
        (substituted, "NotSigned"),
    ] {
        let error = wrong.announce_reading_key(&ledger).await.expect_err(want);
        assert!(format!("{error:?}").starts_with(want), "{error:?}");
    }

    for attempt in ["first", "repeated"] {
        let announced = line(1, 0).announce_reading_key(&ledger).await;
        announced.expect(attempt);
    }
    let client = ledger.records_client(key(1)).await.expect("a client");
    let page = client
        .query(consortium_records::Query::ReadingKeys(vec![
            name_request.key,
        ]))
        .await;
    let shown = page.expect("a page").answer.reading_keys[0].key;
    assert_eq!(shown, first_announcement(&key(1)).0);
}
