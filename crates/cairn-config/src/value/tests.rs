use super::*;

#[test]
fn sizes_accept_decimal_binary_and_kubernetes_units() {
    for (texts, bytes) in [
        (&["0", "0GiB"][..], 0),
        (&["512", "+512", " 512\r\n", "512B", "512 bytes", "0.5Ki", ".5KiB"], 512),
        (&["10G", "10GB", "10 gb", "10g", "1e10", "1E+10", "10000M"], 10_000_000_000),
        (&["10Gi", "10GiB", "10.0 GiB", "10gib", "10\u{a0}GiB"], 10 << 30),
        (&["1.5k", "1.5K", "1500.9"], 1500),
        (&["1E", "1EB"], 1_000_000_000_000_000_000),
        (&["15Ei"], 15 << 60),
        (&["18446744073709551615"], u64::MAX),
    ] {
        for text in texts {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        assert_eq!(size(&format_size(bytes)), Ok(bytes));
    }
    for text in ["", ".", "GiB", "-1", "1.2.3", "1,5G", "1,000", "16Ei", "1e40", "1e-3", "1é", "1X", "1GiBs", "1 0"] {
        assert!(size(text).is_err(), "{text}");
    }
}

#[test]
fn durations_need_a_unit_unless_the_option_has_one() {
    for (texts, millis) in [
        (&["0", "0s"][..], 0),
        (&["500ms", "0.5s", "500 MS"], 500),
        (&["90m", "1h30m", "1h 30min", "1.5h", "1.5H", " 5400 seconds "], 5_400_000),
        (&["7d", "7 days", "1w", "168h"], 604_800_000),
        (&["180d", "6mo", "6months", "6 Months"], 180 * 86_400_000),
        (&["1y", "1 year", "12mo 5d"], 365 * 86_400_000),
    ] {
        let expected = Duration::from_millis(millis);
        for text in texts {
            assert_eq!(duration(text), Ok(expected), "{text}");
        }
        assert_eq!(duration(&format_duration(expected)), Ok(expected));
    }
    for text in ["", "30", "h", "-1s", "1s ago", "1M", "-1mo", "1y ago", "1x", "99999999999999999999d"] {
        assert!(duration(text).is_err(), "{text}");
    }
    let second = Duration::from_secs(1);
    assert_eq!((duration_or("30", second), duration_or("1m", second)), (Ok(30 * second), Ok(60 * second)));
    assert!(duration_or(&u64::MAX.to_string(), second).is_err());
}

#[test]
fn booleans_and_choices_ignore_case() {
    #[derive(Debug, Clone, PartialEq, ValueEnum)]
    enum Format {
        Text,
        Json,
    }
    assert!(["true", "TRUE", "1", "yes", "On", " y "].iter().all(|text| boolean(text) == Ok(true)));
    assert!(["false", "False", "0", "NO", "off"].iter().all(|text| boolean(text) == Ok(false)));
    assert!(["", "2", "maybe"].iter().all(|text| boolean(text).is_err()));
    let parse = |text: &str| choice::<Format>().parse_ref(&clap::Command::new("test"), None, text.as_ref());
    assert_eq!(parse("JSON\r").unwrap(), Format::Json);
    assert!(parse("xml").unwrap_err().to_string().contains("text, json"));
}

#[test]
fn listen_addresses_may_omit_the_host_or_say_localhost() {
    for (text, address) in [(":9000", "0.0.0.0:9000"), ("LocalHost:9000", "127.0.0.1:9000"), (" [::1]:0", "[::1]:0")] {
        assert_eq!(listen_address(text).unwrap().to_string(), address);
    }
    for text in ["", "9000", "localhost", ":", ":65536", "::9000", "gateway.invalid:9000", "http://localhost:9000"] {
        assert!(listen_address(text).unwrap_err().to_string().contains("IP:PORT"), "{text}");
    }
}

#[test]
fn range_errors_state_the_range() {
    assert_eq!(count_in(1..=32_u32)("0").unwrap_err().to_string(), "expected a whole number from 1 to 32");
    assert_eq!(size_in(8 << 10..=1 << 20)("2MB").unwrap_err().to_string(), "expected a size from 8KiB to 1MiB");
    assert_eq!(rate_in(1..=1 << 20)("1 MiB/s"), Ok(1 << 20));
    for text in ["1Mb/s", "1 Mb", "1mb/s", "1Mib/s", "1Mbps", " 1 Mbit/s"] {
        assert!(rate_in(1..=1 << 20)(text).unwrap_err().to_string().contains("bits"), "{text}");
    }
    assert_eq!(["1mb", "1MB/s", "1M/s"].map(rate_in(1..=1 << 20)), [Ok(1_000_000), Ok(1_000_000), Ok(1_000_000)]);
    assert_eq!(configured_rate_in(1..=1 << 20)("1Mb/s"), Ok(1_000_000));
    let parse = duration_in(Duration::from_millis(10)..=Duration::from_secs(60));
    assert_eq!(parse("61s").unwrap_err().to_string(), "expected a duration from 10ms to 1m");
    assert_eq!(parse("1m"), Ok(Duration::from_secs(60)));
}

#[test]
fn a_lifetime_is_a_duration_or_a_date() {
    // 2026-01-01T00:00:00Z.
    let hours = |text| lifetime(text, Duration::from_secs(1_767_225_600)).map(|lifetime| lifetime.as_secs() / 3600);
    for (texts, expected) in [
        (&["12h", " 12 Hours ", "PT12H", "720m", "2026-01-01 12:00", "2026-01-01t12:00:00z", "2026-01-01 12:00 UTC"][..], 12),
        (&["2026-01-01T14:00:00+02:00", "2026-01-01 07:00 -05:00"], 12),
        (&["31d", "31D", "31 days", "1 month", "1mo", "2026-02-01", "2026/02/01"], 31 * 24),
        (&["1y", "1 year"], 365 * 24),
    ] {
        for text in texts {
            assert_eq!(hours(text), Ok(expected), "{text}");
        }
    }
    for text in ["", "30", "1M", "soon", "2026-02-30", "02/01/2026", "2026-02-01T00:00[Europe/Zurich]", "99999y"] {
        assert!(hours(text).unwrap_err().to_string().starts_with("expected a duration"), "{text}");
    }
    for text in ["0s", "-1d", "1d ago", "2025-12-31", "2026-01-01"] {
        assert_eq!(hours(text).unwrap_err().to_string(), "expected a time in the future; it is now 2026-01-01 00:00 UTC");
    }
}

#[test]
fn counts_accept_thousands_separators_but_no_decimal_ones() {
    let parse = count_in(0..=u64::MAX);
    for text in ["2000000", "+2000000", "2,000,000", "2_000_000", " 2 000 000", "2'000'000", "2000k", "2M"] {
        assert_eq!(parse(text), Ok(2_000_000), "{text}");
    }
    for text in ["", "k", ",000", "0,500", "1,5", "1.000", "1,500k", "1000,000", "1,", "-1", "1m"] {
        assert!(parse(text).is_err(), "{text}");
    }
}
