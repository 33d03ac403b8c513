//! Points in time as the API writes them.

/// RFC 3339 in UTC, with as many decimals as needed; `unix_ms` may be negative.
pub fn rfc3339(unix_ms: i64) -> String {
    let days = unix_ms.div_euclid(86_400_000);
    let ms = unix_ms.rem_euclid(86_400_000);
    let (y, m, d) = civil(days);
    let (s, frac) = (ms / 1000, ms % 1000);
    let mut out = format!("{y:04}-{m:02}-{d:02}T{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60);
    if frac != 0 {
        out.push_str(format!(".{frac:03}").trim_end_matches('0'));
    }
    out.push('Z');
    out
}

/// RFC 850 in UTC, as commands show times to people: `Monday, 02-Jan-06 15:04:05 UTC`.
pub fn rfc850(unix_ms: i64) -> String {
    const DAYS: [&str; 7] = ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let days = unix_ms.div_euclid(86_400_000);
    let (y, m, d) = civil(days);
    let day = DAYS[usize::try_from(days.rem_euclid(7)).unwrap_or_default()];
    let month = MONTHS[usize::try_from(m - 1).unwrap_or_default() % 12];
    let s = unix_ms.rem_euclid(86_400_000) / 1000;
    let (hour, minute, second) = (s / 3600, s / 60 % 60, s % 60);
    format!("{day}, {d:02}-{month}-{:02} {hour:02}:{minute:02}:{second:02} UTC", y.rem_euclid(100))
}

/// Milliseconds since 1970 of a time in RFC 3339; smaller parts are cut off. `None` for anything else.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let number = |from: usize, to: usize| -> Option<i64> {
        let part = text.get(from..to)?;
        part.bytes().all(|b| b.is_ascii_digit()).then(|| part.parse().ok()).flatten()
    };
    let at = |place: usize, marks: &[u8]| text.as_bytes().get(place).is_some_and(|b| marks.contains(b));
    if !(at(4, b"-") && at(7, b"-") && at(10, b"Tt ") && at(13, b":") && at(16, b":")) {
        return None;
    }
    let (y, m, d) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    let (hour, minute, second) = (number(11, 13)?, number(14, 16)?, number(17, 19)?);
    if !((1..=12).contains(&m) && hour < 24 && minute < 60 && second <= 60) {
        return None;
    }
    // Counted from March, as in `civil`.
    let (y, m) = if m <= 2 { (y - 1, m + 9) } else { (y, m - 3) };
    let days = y * 365 + y.div_euclid(4) - y.div_euclid(100) + y.div_euclid(400) + (153 * m + 2) / 5 + d
        - 1
        - 719_468;
    if d == 0 || civil(days).2 != d {
        return None;
    }
    let mut rest = text.get(19..)?;
    let mut ms = 0;
    if let Some(fraction) = rest.strip_prefix('.') {
        let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
        let shown = format!("{:0<3}", fraction.get(..digits)?);
        ms = shown.get(..3)?.parse().ok()?;
        rest = &fraction[digits..];
    }
    let offset = match rest.as_bytes() {
        b"Z" | b"z" => 0,
        [sign @ (b'+' | b'-'), _, _, b':', _, _] => {
            let part = |r: std::ops::Range<usize>| rest.get(r)?.parse::<i64>().ok();
            let minutes = part(1..3)? * 60 + part(4..6)?;
            if *sign == b'-' { -minutes } else { minutes }
        }
        _ => return None,
    };
    Some(((days * 24 + hour) * 60 + minute - offset) * 60_000 + second * 1_000 + ms)
}

/// Year, month, day of a number of days since 1970-01-01 in the proleptic Gregorian calendar.
fn civil(days: i64) -> (i64, i64, i64) {
    // Years are counted from March, so that the leap day is the last of its year; 146,097 days are 400 years.
    let z = days + 719_468;
    let era = z.div_euclid(146_097);
    let doe = z.rem_euclid(146_097);
    let yoe = (doe - doe / 1_460 + doe / 36_524 - doe / 146_096) / 365;
    let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    let mp = (5 * doy + 2) / 153;
    let day = doy - (153 * mp + 2) / 5 + 1;
    let month = if mp < 10 { mp + 3 } else { mp - 9 };
    (yoe + era * 400 + i64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::{parse_rfc3339, rfc850, rfc3339};

    #[test]
    fn days_have_names() {
        for (ms, text) in [
            (0, "Thursday, 01-Jan-70 00:00:00 UTC"),
            (1_700_000_000_120, "Tuesday, 14-Nov-23 22:13:20 UTC"),
            (-1, "Wednesday, 31-Dec-69 23:59:59 UTC"),
        ] {
            assert_eq!(rfc850(ms), text);
        }
    }

    #[test]
    fn known_days() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (1_700_000_000_120, "2023-11-14T22:13:20.12Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (4_102_444_799_000, "2099-12-31T23:59:59Z"),
        ] {
            assert_eq!(rfc3339(ms), text);
            assert_eq!(parse_rfc3339(text), Some(ms));
        }
    }

    #[test]
    fn other_forms() {
        assert_eq!(parse_rfc3339("2023-11-14t23:13:20.1234567+01:00"), Some(1_700_000_000_123));
        assert_eq!(parse_rfc3339("2023-11-14 20:43:20-01:30"), Some(1_700_000_000_000));
        for bad in [
            "",
            "2023",
            "2023-02-30T00:00:00Z",
            "2023-13-01T00:00:00Z",
            "2023-01-01T00:00:00",
            "2023-01-01T00:00:00+1",
            "é023-01-01T00:00:00Z",
            "2023-01-00T00:00:00Z",
        ] {
            assert_eq!(parse_rfc3339(bad), None, "{bad}");
        }
    }
}
