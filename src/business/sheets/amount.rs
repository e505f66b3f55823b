//! Separates the digits of an amount from the signs that banks and ERP systems put around them.
//!
//! Marks for debit and credit, such as `CR`, are not read, because a bank and its customer give
//! them opposite signs.

use crate::number;

pub(crate) const MINUS_SIGNS: [char; 3] = ['-', '−', '–'];
/// Only known currencies are removed, so that `5 MIO` or `12 PCS` is an error.
/// Each code is followed by its symbols.
pub(crate) const CURRENCIES: &str = "AED,ARS $,AUD $ A$ AU$,BAM KM,BDT,BGN лв лв.,BHD,BRL R$,\
    CAD $ C$ CA$,CHF Fr. SFr.,CLP $,CNY ¥ ￥ CN¥ 元 RMB,COP $,CZK Kč,DKK kr kr.,EGP,EUR €,GBP £,\
    HKD $ HK$,HUF Ft,IDR Rp,ILS ₪,INR ₹ Rs Rs.,ISK kr,JPY ¥ ￥ JP¥ 円,KES,KRW ₩ 원,KWD,KZT ₸,MAD,\
    MKD,MXN $ MX$,MYR RM,NGN ₦,NOK kr,NZD $ NZ$,PEN,PHP ₱,PKR Rs,PLN zł,QAR,RON lei,RSD,\
    RUB ₽ руб руб.,SAR,SEK kr,SGD $ S$,THB ฿,TRY ₺ TL,TWD $ 元,TZS,UAH ₴ грн,USD $ US$,VND ₫,ZAR R";

/// A cell that may be a number with a sign and a currency.
pub(crate) struct Amount<'a> {
    /// The text from the first digit to the last, with a decimal sign that precedes it.
    pub(crate) digits: &'a str,
    /// A currency, or `%`.
    pub(crate) currency: Option<&'a str>,
    is_negative: bool,
}

impl<'a> Amount<'a> {
    /// Splits forms such as `+50,00`, `50,00-`, `($1,250.00)`, `EUR -5` and `12,- €`.
    pub(crate) fn split(cell: &'a str) -> Option<Self> {
        // Accounting formats show zero as a dash beside the currency, as in `$-`.
        if let Some(rest) = cell.strip_suffix('-').or_else(|| cell.strip_prefix('-'))
            && is_currency(rest.trim())
        {
            return Some(Self {
                digits: "0",
                currency: Some(rest.trim()),
                is_negative: false,
            });
        }

        let first = cell.find(|c: char| c.is_ascii_digit())?;
        let last = cell.rfind(|c: char| c.is_ascii_digit())?;

        // The point in `Fr.5` ends the currency, but the one in `$.5` starts the number.
        let starts_with_fraction = cell[..first]
            .strip_suffix(['.', ','])
            .is_some_and(|before| !before.ends_with(char::is_alphabetic));
        let start = first - usize::from(starts_with_fraction);

        // The dash in `12,-` stands for no cents.
        let mut after = &cell[last + 1..];
        if let Some(dashes) = after.strip_prefix(['.', ','])
            && dashes.starts_with(MINUS_SIGNS)
        {
            after = dashes.trim_start_matches(MINUS_SIGNS);
        }

        let mut signs = [String::new(), String::new()];
        let mut currency = None;
        let is_sign = |c: char| "+()".contains(c) || MINUS_SIGNS.contains(&c);
        for (side, signs) in [&cell[..start], after].into_iter().zip(&mut signs) {
            signs.extend(side.chars().filter(|c| is_sign(*c)));
            let word = side.trim_matches(|c: char| is_sign(c) || c.is_whitespace());
            if word.is_empty() {
                continue;
            }
            if currency.is_some() || !(is_currency(word) || word == "%") {
                return None;
            }
            currency = Some(word);
        }

        let [before, after] = signs.map(|signs| signs.replace(MINUS_SIGNS, "-"));
        let is_negative = match (before.as_str(), after.as_str()) {
            ("" | "+", "") | ("", "+") => false,
            ("-", "") | ("", "-") | ("(", ")") => true,
            _ => return None,
        };
        Some(Self {
            digits: &cell[start..=last],
            currency,
            is_negative,
        })
    }

    /// Returns the decimal sign that the digits show, unless they may be thousands, as in `1.250`.
    pub(crate) fn decimal(&self) -> Option<char> {
        let readings = ['.', ','].map(|decimal| number::parse(self.digits, decimal));
        if readings
            .iter()
            .flatten()
            .any(|number| number.is_grouped_whole)
        {
            return None;
        }
        Some(if matches!(readings, [None, Some(_)]) {
            ','
        } else {
            '.'
        })
    }

    /// Returns the amount as a JSON number, if its decimal sign is `decimal`.
    pub(crate) fn to_json(&self, decimal: char) -> Option<String> {
        let sign = if self.is_negative { "-" } else { "" };
        Some([sign, &number::parse(self.digits, decimal)?.json].concat())
    }
}

/// Returns the spelling by which units are compared.
pub(crate) fn unit_code(unit: &str) -> &str {
    match unit.trim_end_matches(['.', ' ']).trim_start() {
        "€" => "EUR",
        "£" => "GBP",
        other => other,
    }
}

pub(crate) fn is_currency(word: &str) -> bool {
    CURRENCIES.split([',', ' ']).any(|listed| listed == word)
}

/// Returns whether a cell's `unit` can mean the `declared` one, as `$` can mean `CAD` or `USD/h`.
pub(crate) fn can_mean(unit: &str, declared: &str) -> bool {
    let numerator = declared
        .split_once('/')
        .map_or(declared, |(start, _)| start);
    let has = |names: &str, unit| {
        names
            .split(' ')
            .any(|name| unit_code(name) == unit_code(unit))
    };
    unit == unit_code(declared)
        || CURRENCIES
            .split(',')
            .any(|names| has(names, unit) && has(names, numerator))
}

/// Returns whether `cell` is an amount in some locale.
pub(crate) fn is_amount(cell: &str) -> bool {
    readings(cell) != [None, None]
}

/// Returns whether `cell` is an amount with the mark `CR` or `DR`.
pub(crate) fn is_debit_or_credit(cell: &str) -> bool {
    let cell = cell.trim_end_matches('.').to_ascii_uppercase();
    let mut rests = ["CR", "DR"]
        .into_iter()
        .filter_map(|mark| cell.strip_suffix(mark));
    rests.any(is_amount)
}

/// Returns `cell` as a JSON number with a decimal point, and with a decimal comma.
pub(crate) fn readings(cell: &str) -> [Option<String>; 2] {
    let amount = Amount::split(cell);
    ['.', ','].map(|decimal| amount.as_ref()?.to_json(decimal))
}
