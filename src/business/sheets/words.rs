//! The words for truth values and totals, which are not part of Unicode's locale data for programs.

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

/// The labels of totals. Those of the first list also begin names, so they count only on their own.
const TOTAL_WORDS: &str = "total totals totale totaal summe summa gesamt razem итого 合計 合计";
const TOTAL_STARTS: &str =
    "subtotal subtotaal soustotal grandtotal zwischensumme gesamtsumme 小計 小计";

/// Returns whether a cell with these `letters` calls its row a total.
pub(crate) fn is_total(letters: &str) -> bool {
    is_listed(TOTAL_WORDS, letters)
        || TOTAL_STARTS
            .split(' ')
            .any(|start| letters.starts_with(start))
}

/// Returns whether `word` is one of the words of `list`, which are separated by spaces.
pub(crate) fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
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
