//! Reads the dates with which log tools and databases export times.

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// The Unix time of a date as RFC 3339 or SQL writes it, or as Kibana does: `Nov 30, 2026 @ 09:00:00.250`.
pub(super) fn unix_seconds(text: &str) -> Option<f64> {
    let ([year, month, day], rest) = in_digits(text).or_else(|| in_words(text))?;
    let zone_at = rest.find(|letter: char| !letter.is_ascii_digit() && !":.,".contains(letter));
    let (clock, zone) = rest.split_at(zone_at.unwrap_or(rest.len()));
    Some(f64::from(days(year, month, day)?) * 86_400.0 + time_of_day(clock)? - offset_seconds(zone.trim())?)
}

fn number(text: &str, most: i32) -> Option<i32> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| is_plain && *number <= most)
}

/// The year, month and day, and the text after them.
fn in_digits(text: &str) -> Option<([i32; 3], &str)> {
    let (date, rest) = text.split_once(['T', 't', ' '])?;
    let (year, date) = date.split_once(['-', '/']).filter(|(year, _)| year.len() == 4)?;
    let (month, day) = date.split_once(['-', '/'])?;
    Some(([number(year, 9_999)?, number(month, 12)?, number(day, 31)?], rest))
}

fn in_words(text: &str) -> Option<([i32; 3], &str)> {
    let (date, rest) = text.split_once(" @ ")?;
    let (name, date) = date.split_once(' ')?;
    let (day, year) = date.split_once(", ")?;
    let (month, _) = (1..).zip(MONTHS).find(|(_, known)| *known == name)?;
    Some(([number(year, 9_999)?, month, number(day, 31)?], rest))
}

/// The days since 1970, or `None` if the calendar has no such day.
fn days(year: i32, month: i32, day: i32) -> Option<i32> {
    let leap_years = |until: i32| until / 4 - until / 100 + until / 400;
    let length = |month: i32| match month {
        2 => 28 + leap_years(year) - leap_years(year - 1),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let before_year = 365 * (year - 1970) + leap_years(year - 1) - leap_years(1969);
    (month >= 1 && (1..=length(month)).contains(&day))
        .then(|| before_year + (1..month).map(length).sum::<i32>() + day - 1)
}

fn time_of_day(clock: &str) -> Option<f64> {
    let (hours, rest) = clock.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    // A leap second has the number 60.
    let seconds = seconds
        .replace(',', ".")
        .parse()
        .ok()
        .filter(|seconds: &f64| *seconds < 61.0)?;
    Some(f64::from(number(hours, 23)? * 3_600 + number(minutes, 59)? * 60) + seconds)
}

/// A zone that has only a name, such as `CET`, counts as UTC, because a replay needs only the differences of times.
fn offset_seconds(zone: &str) -> Option<f64> {
    let is_name = |name: &str| {
        matches!(name, "" | "Z" | "z")
            || ((3..=5).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_uppercase()))
    };
    let Some((before, offset)) = zone.split_once(['+', '-']) else {
        return is_name(zone).then_some(0.0);
    };
    let (offset, after) = offset.split_once(' ').unwrap_or((offset, ""));
    let (hours, minutes) = match offset.split_once(':') {
        Some(both) => both,
        None if offset.len() == 4 => offset.split_at_checked(2)?,
        None => (offset, "0"),
    };
    let seconds = f64::from(number(hours, 23)? * 3_600 + number(minutes, 59)? * 60);
    (is_name(before) && is_name(after)).then_some(if zone.contains('-') { -seconds } else { seconds })
}

#[cfg(test)]
mod tests {
    use super::unix_seconds;

    #[test]
    fn each_spelling_of_a_moment_has_the_same_time() {
        for text in [
            "2024-02-29T09:00:00.250Z",
            "2024-02-29t09:00:00.250000000z",
            "2024-02-29T10:00:00.25+01:00",
            "2024-02-28T23:30:00.250-0930",
            "2024-02-29 09:00:00.250",
            "2024-02-29 09:00:00,250",
            "2024-02-29 11:00:00.25+02",
            "2024-02-29 09:00:00.250 UTC",
            "2024-02-29 10:00:00.25 +0100 CET",
            "2024/02/29 09:00:00.250",
            "Feb 29, 2024 @ 09:00:00.250",
        ] {
            assert_eq!(unix_seconds(text), Some(1_709_197_200.25), "{text}");
        }
        assert_eq!(unix_seconds("2101-01-01 00:00"), Some(4_133_980_800.0));
    }

    #[test]
    fn what_no_calendar_or_clock_has_is_no_date() {
        for text in [
            "2026-02-29 09:00:00",
            "2026-00-10 09:00:00",
            "2026-11-30 24:00:00",
            "2026-11-30 09:00:00 PM",
            "2026-11-30T09:00:00+1é1",
            "11/30/2026 09:00:00",
            "2026-11-30",
            "12.5",
        ] {
            assert_eq!(unix_seconds(text), None, "{text}");
        }
    }
}
