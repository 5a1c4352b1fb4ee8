//! Separates the English words in a date from its numbers.

const MONTHS: [&str; 12] = [
    "JANUARY",
    "FEBRUARY",
    "MARCH",
    "APRIL",
    "MAY",
    "JUNE",
    "JULY",
    "AUGUST",
    "SEPTEMBER",
    "OCTOBER",
    "NOVEMBER",
    "DECEMBER",
];
const WEEKDAYS: [&str; 7] = ["MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY", "SUNDAY"];

/// Abbreviations that `date` prints, by offset. The North American ones are those of RFC 5322. CST (Chicago, China) and
/// IST (India, Ireland, Israel) are omitted, because each meaning is common.
const ZONES: [(&str, &[&str]); 15] = [
    ("-08", &["PST"]),
    ("-07", &["PDT", "MST"]),
    ("-06", &["MDT"]),
    ("-05", &["CDT", "EST"]),
    ("-04", &["EDT"]),
    ("+00", &["UTC", "GMT", "WET"]),
    ("+01", &["BST", "WEST", "CET"]),
    ("+02", &["CEST", "EET"]),
    ("+03", &["EEST", "MSK"]),
    ("+08", &["HKT", "AWST"]),
    ("+09", &["JST", "KST"]),
    ("+10", &["AEST"]),
    ("+11", &["AEDT"]),
    ("+12", &["NZST"]),
    ("+13", &["NZDT"]),
];

/// The parts of a date and time, in upper case. Weekdays are dropped.
#[derive(Default)]
pub(super) struct Words {
    /// From 1.
    pub(super) month: Option<u8>,
    /// Set by AM and PM.
    pub(super) is_afternoon: Option<bool>,
    /// Set by the name of a zone, to its offset if that is known.
    pub(super) zone: Option<Option<&'static str>>,
    pub(super) rest: Vec<String>,
}

impl Words {
    /// Returns `None` if a part occurs twice.
    pub(super) fn of(text: &str) -> Option<Words> {
        let detach = |text: String, word| text.replace(word, &format!(" {word} "));
        let text = ["UTC", "AM", "PM"].into_iter().fold(text.to_uppercase(), detach);
        let mut words = Words::default();
        for word in text.split_whitespace().map(|word| word.trim_end_matches(',')) {
            let abbreviates = |name: &str| word.len() >= 3 && name.starts_with(word);
            let is_zone = (3..=4).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase());
            if let Some((month, _)) = (1..).zip(MONTHS).find(|(_, name)| abbreviates(name)) {
                set_once(&mut words.month, month)?;
            } else if WEEKDAYS.into_iter().any(abbreviates) {
                continue;
            } else if matches!(word, "AM" | "PM") {
                set_once(&mut words.is_afternoon, word == "PM")?;
            } else if is_zone {
                let known = ZONES.iter().find(|(_, names)| names.contains(&word));
                set_once(&mut words.zone, known.map(|&(offset, _)| offset))?;
            } else {
                words.rest.push(word.to_owned());
            }
        }
        Some(words)
    }
}

fn set_once<T>(part: &mut Option<T>, value: T) -> Option<()> {
    part.replace(value).is_none().then_some(())
}
