//! Parses and writes Kubernetes resource quantities such as `10Gi`, `1.5G` and `2e9`.

/// A string that is not a valid quantity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a quantity: expected a number with an optional suffix k, M, G, T, P, E (powers of 1000) or Ki, Mi, Gi, Ti, Pi, Ei (powers of 1024)"
)]
pub struct InvalidQuantity(pub String);

/// Parses a quantity and rounds it down to an integer.
///
/// # Errors
/// Fails if the text is not a quantity, is negative, or overflows.
pub fn parse(text: &str) -> Result<u64, InvalidQuantity> {
    // The shared parser also accepts units such as `GiB`, and reads `m` as mega where Kubernetes means milli.
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
    let is_exponent = unit.starts_with(['e', 'E']) && unit.ends_with(|character: char| character.is_ascii_digit());
    let is_unit = is_exponent || ["", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].contains(&unit);
    match cairn_config::value::size(text) {
        Ok(size) if is_unit => Ok(size),
        _ => Err(InvalidQuantity(text.to_owned())),
    }
}

/// Writes a count as its shortest exact quantity.
#[must_use]
pub fn format(count: u64) -> String {
    let binary = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].into_iter().zip(1..).map(|(unit, power)| (unit, 1024_u64.pow(power)));
    let decimal = ["k", "M", "G", "T", "P", "E"].into_iter().zip(1..).map(|(unit, power)| (unit, 1000_u64.pow(power)));
    let exact = binary.chain(decimal).filter(|(_, size)| count >= *size && count.is_multiple_of(*size));
    exact.max_by_key(|(_, size)| *size).map_or_else(|| count.to_string(), |(unit, size)| format!("{}{unit}", count / size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_written_exactly() {
        for (count, text) in [(0, "0"), (1023, "1023"), (10 << 30, "10Gi"), (1_500_000_000, "1500M"), (1 << 60, "1Ei")] {
            assert_eq!(format(count), text);
            assert_eq!(parse(text), Ok(count));
        }
    }

    #[test]
    fn quantities_parse_as_in_kubernetes() {
        for (text, count) in [
            ("0", 0),
            ("1024", 1024),
            ("10Gi", 10 << 30),
            ("1.5G", 1_500_000_000),
            ("0.5Ki", 512),
            (".5Ki", 512),
            ("1.0001", 1),
            ("2e9", 2_000_000_000),
            ("2E3", 2000),
            ("1E", 1_000_000_000_000_000_000),
            ("15Ei", 15 << 60),
        ] {
            assert_eq!(parse(text), Ok(count), "{text}");
        }
        for text in ["", ".", "Gi", "10GiB", "10gi", "-1", "1.2.3", "16Ei", "1e40", "1 Gi", "1m", "é", "1e", "1e-3"] {
            assert_eq!(parse(text), Err(InvalidQuantity(text.to_owned())), "{text}");
        }
    }
}
