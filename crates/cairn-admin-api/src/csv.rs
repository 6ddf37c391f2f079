//! Writes CSV (RFC 4180) in which names stay text in a spreadsheet.

/// The first character of a CSV file. Without it, Excel does not read the file as UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

const MONTHS: [&str; 12] =
    ["january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november", "december"];

/// Quotes `text` as a cell. If a spreadsheet would read the text as a formula, a number, a date or a Boolean, the cell starts
/// with an apostrophe to keep it text.
#[must_use]
pub fn cell(text: &str) -> String {
    let guard = if is_converted(&text.to_lowercase()) { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

/// Whether a spreadsheet would read this lowercase text as something other than text.
fn is_converted(text: &str) -> bool {
    let may_be_formula = !text.starts_with(char::is_alphanumeric);
    let has_digit = text.contains(|c: char| c.is_ascii_digit());
    let may_be_number_or_date = has_digit && text.split(|c: char| !c.is_alphabetic()).all(occurs_in_number_or_date);
    may_be_formula || may_be_number_or_date || ["true", "false"].contains(&text)
}

/// Whether `word` can be an exponent, a month, or a part of a time. The empty word also counts, because the caller splits at
/// every character that is not a letter, which yields an empty word between two digits, for example.
fn occurs_in_number_or_date(word: &str) -> bool {
    let is_month = word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word));
    is_month || ["", "e", "t", "z", "am", "pm"].contains(&word)
}

/// Joins the cells of a line.
#[must_use]
pub fn line(cells: &[String]) -> String {
    cells.join(",") + "\r\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_a_spreadsheet_would_change_get_an_apostrophe() {
        for name in ["=1+1", "-rf", "@x", "007", "1e5", "2027-01-31", "1.2.3", "mar-27", "sept2", "TRUE"] {
            assert_eq!(cell(name), format!("\"'{name}\""));
        }
        for name in ["photos", "2027-logs", "march", "3d-models", "team.prod"] {
            assert_eq!(cell(name), format!("\"{name}\""));
        }
        assert_eq!(cell("a\"b"), "\"a\"\"b\"");
    }
}
