//! Writes CSV (RFC 4180) in which names stay text in a spreadsheet.

/// Starts a file. Without it, Excel does not read UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

const MONTHS: [&str; 12] =
    ["january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november", "december"];

/// Quotes a text. It gets an apostrophe if a spreadsheet would otherwise read a formula, a number, a date or a truth value.
#[must_use]
pub fn cell(text: &str) -> String {
    let guard = if is_converted(&text.to_lowercase()) { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

fn is_converted(text: &str) -> bool {
    let is_in_a_value = |word: &str| {
        ["", "e", "t", "z", "am", "pm"].contains(&word) || (word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word)))
    };
    let is_value = text.contains(|c: char| c.is_ascii_digit()) && text.split(|c: char| !c.is_alphabetic()).all(is_in_a_value);
    !text.starts_with(char::is_alphanumeric) || is_value || ["true", "false"].contains(&text)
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
