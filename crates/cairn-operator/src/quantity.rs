//! Parses Kubernetes resource quantities such as `10Gi`, `1.5G` and `2e9`.

/// A string that is not a valid quantity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a quantity: expected a number with an optional suffix k, M, G, T, P, E (powers of 1000) or Ki, Mi, Gi, Ti, Pi, Ei (powers of 1024)"
)]
pub struct NoQuantity(pub String);

/// Parses a quantity and rounds it down to an integer.
///
/// # Errors
/// Fails if the text is not a quantity, is negative, or overflows.
pub fn parse(text: &str) -> Result<u64, NoQuantity> {
    let none = || NoQuantity(text.to_owned());
    let end = text.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if number.is_empty() || number == "." || fraction.contains('.') || whole.len() > 20 || fraction.len() > 15 {
        return Err(none());
    }
    let factor = match unit {
        "" => 1,
        "k" => 1000,
        "M" => 1000_u128.pow(2),
        "G" => 1000_u128.pow(3),
        "T" => 1000_u128.pow(4),
        "P" => 1000_u128.pow(5),
        "E" => 1000_u128.pow(6),
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        "Pi" => 1 << 50,
        "Ei" => 1 << 60,
        exponent => {
            let digits = exponent.strip_prefix(['e', 'E']).ok_or_else(none)?;
            let exponent: u32 = digits.strip_prefix('+').unwrap_or(digits).parse().map_err(|_| none())?;
            10_u128.checked_pow(exponent).filter(|_| exponent <= 19).ok_or_else(none)?
        }
    };
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| none())?;
    let scale = 10_u128.pow(u32::try_from(fraction.len()).map_err(|_| none())?);
    let count = digits.checked_mul(factor).ok_or_else(none)? / scale;
    u64::try_from(count).map_err(|_| none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_reads_them() {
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
            assert_eq!(parse(text), Err(NoQuantity(text.to_owned())), "{text}");
        }
    }
}
