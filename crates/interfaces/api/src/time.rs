//! Points in time as the API writes them.

use time::{Date, Duration, Month, OffsetDateTime};

/// RFC 3339 in UTC, with as many decimals as needed; `unix_ms` may be negative.
pub fn rfc3339(unix_ms: i64) -> String {
    let (year, at) = utc(unix_ms);
    let (_, month, day) = at.to_calendar_date();
    let (hour, minute, second, ms) = at.to_hms_milli();
    let mut out = format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}", u8::from(month));
    if ms != 0 {
        out.push_str(format!(".{ms:03}").trim_end_matches('0'));
    }
    out.push('Z');
    out
}

/// RFC 850 in UTC, as commands show times to people: `Monday, 02-Jan-06 15:04:05 UTC`.
pub fn rfc850(unix_ms: i64) -> String {
    let (year, at) = utc(unix_ms);
    let (weekday, day, month, year) = (at.weekday(), at.day(), at.month().to_string(), year.rem_euclid(100));
    let (hour, minute, second) = at.to_hms();
    format!("{weekday}, {day:02}-{month:.3}-{year:02} {hour:02}:{minute:02}:{second:02} UTC")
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
    if !(hour < 24 && minute < 60 && second <= 60) {
        return None;
    }
    let month = Month::try_from(u8::try_from(m).ok()?).ok()?;
    let date = Date::from_calendar_date(y.try_into().ok()?, month, d.try_into().ok()?).ok()?;
    let days = (date - OffsetDateTime::UNIX_EPOCH.date()).whole_days();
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

/// The year, and a time with the same date, weekday and time of day. The library ends at the year 9999, and the calendar repeats
/// every 400 years.
fn utc(unix_ms: i64) -> (i64, OffsetDateTime) {
    const CYCLE_MS: i64 = 146_097 * 86_400_000;
    let at = OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(unix_ms.rem_euclid(CYCLE_MS));
    (i64::from(at.year()) + 400 * unix_ms.div_euclid(CYCLE_MS), at)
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
    fn every_time_can_be_printed() {
        for (ms, new, old) in [
            (-62_135_596_800_000, "0001-01-01T00:00:00Z", "Monday, 01-Jan-01 00:00:00 UTC"),
            (253_402_300_800_000, "10000-01-01T00:00:00Z", "Saturday, 01-Jan-00 00:00:00 UTC"),
            (i64::MIN, "-292275055-05-16T16:47:04.192Z", "Sunday, 16-May-45 16:47:04 UTC"),
            (i64::MAX, "292278994-08-17T07:12:55.807Z", "Sunday, 17-Aug-94 07:12:55 UTC"),
        ] {
            assert_eq!((rfc3339(ms).as_str(), rfc850(ms).as_str()), (new, old));
        }
    }

    #[test]
    fn other_forms() {
        assert_eq!(parse_rfc3339("0001-01-01T00:00:00Z"), Some(-62_135_596_800_000));
        assert_eq!(parse_rfc3339("9999-12-31T23:59:60Z"), Some(253_402_300_800_000));
        assert_eq!(parse_rfc3339("2023-11-14t23:13:20.1234567+01:00"), Some(1_700_000_000_123));
        assert_eq!(parse_rfc3339("2023-11-14 20:43:20-01:30"), Some(1_700_000_000_000));
        for bad in [
            "",
            "2023",
            "2023-02-30T00:00:00Z",
            "2100-02-29T00:00:00Z",
            "2023-00-01T00:00:00Z",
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
