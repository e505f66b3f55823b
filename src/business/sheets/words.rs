//! The words that spreadsheets in each language treat as months and truth values.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const ENGLISH_MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// Shorter starts of a month's name are too often other words.
const ABBREVIATION_CHARS_MIN: usize = 3;
/// The words that appear between the parts of a date, as in `1 de mayo de 2026` or `2026年5月1日`.
const DATE_FILLERS: &str = "de del of ta fómhair gada г р ж год года tháng thg năm ngày 年 月 日 \
                            년 월 일";
/// What spreadsheets call the two truth values.
const TRUE_WORDS: &str = "true wahr vrai vero verdadero verdadeiro waar sant sann sand tosi \
                          prawda pravda igaz doğru истина істина вярно αληθές adevărat cert tõene \
                          tiesa patiess točno tačno benar";
const FALSE_WORDS: &str = "false falsch faux falso onwaar falskt usann falsk epätosi fałsz \
                           nepravda hamis yanlış ложь хибність невярно ψευδές fals väär netiesa \
                           aplams netočno netačno salah";
/// What people and business systems write instead.
const YES_WORDS: &str = "1 x y yes j ja oui sí sì si sim tak ano kyllä evet igen да";
const NO_WORDS: &str = "0 n no nein nee nej nei non não nie ne ei hayır nem нет";

/// The number of each name of a month, for each language other than English.
static MONTHS: LazyLock<BTreeMap<&str, BTreeMap<&str, u32>>> = LazyLock::new(|| {
    let mut languages = BTreeMap::<_, BTreeMap<_, _>>::new();
    for line in include_str!("months.txt").lines() {
        if let Some((language, names)) = line.split_once(' ')
            && language != "#"
        {
            let months = languages.entry(language).or_default();
            months.extend(names.split(' ').zip(1..));
        }
    }
    languages
});

/// Returns whether `word` is one of the words of `list`, which are separated by spaces.
pub(crate) fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// Returns the number of the month whose English name starts with `word`.
pub(crate) fn english_month(word: &str) -> Option<u32> {
    let starts = |name: &str| {
        name.get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    let index = ENGLISH_MONTHS
        .iter()
        .position(|name| word.len() >= ABBREVIATION_CHARS_MIN && starts(name))?;
    Some(index as u32 + 1)
}

/// Returns the number of the month that `word` names or abbreviates in `language` or in English.
pub(crate) fn month(word: &str, language: &str) -> Option<u32> {
    if !word.starts_with(char::is_alphabetic) {
        return None;
    }
    let Some(months) = MONTHS.get(language) else {
        return english_month(word);
    };

    // English comes before abbreviations, because `Mar` also starts the Finnish for November.
    let word = word.to_lowercase();
    let exact = months.get(word.as_str()).copied();
    if let Some(number) = exact.or_else(|| english_month(&word)) {
        return Some(number);
    }

    if word.chars().count() < ABBREVIATION_CHARS_MIN {
        return None;
    }
    let mut matches = months
        .range(word.as_str()..)
        .take_while(|(name, _)| name.starts_with(&word));
    let (_, first) = matches.next()?;
    matches.all(|(_, other)| other == first).then_some(*first)
}

pub(crate) fn is_date_filler(word: &str) -> bool {
    is_listed(DATE_FILLERS, &word.to_lowercase())
}

/// Returns the JSON for the English word `true` or `false`.
pub(crate) fn boolean(cell: &str) -> Option<&'static str> {
    let mut words = ["true", "false"].into_iter();
    words.find(|word| word.eq_ignore_ascii_case(cell))
}

/// Returns the JSON for a word that a spreadsheet in some language takes for a truth value.
pub(crate) fn local_boolean(cell: &str) -> Option<&'static str> {
    choose(cell, TRUE_WORDS, FALSE_WORDS)
}

/// Returns the JSON for any usual way to write yes or no.
pub(crate) fn stated_boolean(cell: &str) -> Option<&'static str> {
    local_boolean(cell).or_else(|| choose(cell, YES_WORDS, NO_WORDS))
}

fn choose(cell: &str, true_words: &str, false_words: &str) -> Option<&'static str> {
    // In Turkish, the capital of ı is I.
    let lower = cell.to_lowercase();
    let is_in = |list| is_listed(list, &lower) || is_listed(list, &lower.replace('i', "ı"));
    if is_in(true_words) {
        return Some("true");
    }
    is_in(false_words).then_some("false")
}
