//! Reads the dates with which log tools, databases, web servers and spreadsheets export times.

const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
pub(super) const DAY_SECONDS: f64 = 86_400.0;

/// Why a text has no time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DateError {
    NoDate,
    /// The trace has several dates such as `01/02/2026`, and none has shown yet whether the day comes first.
    Ambiguous,
}

/// The days since 1970 of a date such as `01/02/2026`, in each order that the calendar allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Readings {
    day_first: Option<i32>,
    month_first: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    DayFirst,
    MonthFirst,
}

impl Readings {
    fn only_order(self) -> Option<Order> {
        match (self.day_first, self.month_first) {
            (Some(_), None) => Some(Order::DayFirst),
            (None, Some(_)) => Some(Order::MonthFirst),
            _ => None,
        }
    }

    const fn in_order(self, order: Order) -> Option<i32> {
        match order {
            Order::DayFirst => self.day_first,
            Order::MonthFirst => self.month_first,
        }
    }
}

enum Day {
    Since1970(i32),
    InSomeOrder(Readings),
}

/// Reads the dates of one trace. A replay needs only the differences of times, so the order of day and month matters
/// only once there is a second date.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Dates {
    order: Option<Order>,
    /// The first date, if it was read month first only because the order was unknown.
    assumed: Option<Readings>,
}

impl Dates {
    /// Notes the order of day and month, if this date shows it.
    pub(super) fn learn(&mut self, text: &str) {
        if let Some((Day::InSomeOrder(readings), _)) = parse(text) {
            self.order = self.order.or(readings.only_order());
        }
    }

    pub(super) fn seconds(&mut self, text: &str) -> Result<f64, DateError> {
        let (day, seconds) = parse(text).ok_or(DateError::NoDate)?;
        let days = match day {
            Day::Since1970(days) => days,
            Day::InSomeOrder(readings) => self.days(readings)?,
        };
        Ok(f64::from(days) * DAY_SECONDS + seconds)
    }

    fn days(&mut self, readings: Readings) -> Result<i32, DateError> {
        self.order = self.order.or(readings.only_order());
        let order = match self.order {
            Some(order) => order,
            None if *self.assumed.get_or_insert(readings) == readings => Order::MonthFirst,
            None => return Err(DateError::Ambiguous),
        };
        // Earlier rows have got the assumed date, so this one keeps its distance from that.
        let error_days = |first: Readings| Some(first.month_first? - first.in_order(order)?);
        let days = readings.in_order(order).ok_or(DateError::NoDate)?;
        Ok(days + self.assumed.and_then(error_days).unwrap_or(0))
    }
}

pub(super) fn is_date(text: &str) -> bool {
    parse(text).is_some()
}

/// Whether the text is a time of day without a date.
pub(super) fn is_clock(text: &str) -> bool {
    clock_seconds(text).is_some()
}

/// Returns the day, and the seconds since its start in UTC.
fn parse(text: &str) -> Option<(Day, f64)> {
    let text = text.trim_start_matches('[').trim_end_matches(']');
    let (before, after) = text.split_once(':')?;
    let date = before.trim_end_matches(|letter: char| letter.is_ascii_digit());
    // nginx and Apache put a colon behind the year.
    let (date, clock) = match before.len() - date.len() {
        4 => (before, after),
        _ => (date, &text[date.len()..]),
    };
    let date = date.trim_end_matches([' ', 'T', 't', '@', ',']);
    Some((day(date)?, clock_seconds(clock)?))
}

fn number(text: &str, most: i32) -> Option<i32> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| is_plain && *number <= most)
}

/// The place of an English name in `names`, counted from 1.
fn named(word: &str, names: &[&str]) -> Option<i32> {
    let start = word.get(..3)?;
    let (place, _) = (1..)
        .zip(names)
        .find(|(_, name)| name.eq_ignore_ascii_case(start))?;
    Some(place)
}

fn day(date: &str) -> Option<Day> {
    let words = date.split([' ', ',', '-', '/', '.']);
    let mut words = words.filter(|word| !word.is_empty() && named(word, &WEEKDAYS).is_none());
    let (Some(first), Some(second), Some(last), None) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        return None;
    };
    let month_in = |word: &str| named(word, &MONTHS);
    if first.len() == 4
        && let Some(year) = number(first, 9_999)
    {
        let month = number(second, 12).or_else(|| month_in(second))?;
        return days(year, month, number(last, 31)?).map(Day::Since1970);
    }
    let year = match last.len() {
        4 => number(last, 9_999)?,
        // In `26-11-30`, the year may as well come first.
        2 if !date.contains('-') || month_in(second).is_some() => 2_000 + number(last, 99)?,
        _ => return None,
    };
    let on = |month: &str, day: &str| {
        let month = number(month, 12).or_else(|| month_in(month))?;
        days(year, month, number(day, 31)?)
    };
    let readings = Readings {
        day_first: on(second, first),
        month_first: on(first, second),
    };
    if month_in(first).is_some() {
        readings.month_first.map(Day::Since1970)
    } else if month_in(second).is_some() || date.contains('.') {
        readings.day_first.map(Day::Since1970)
    } else {
        (readings.day_first.or(readings.month_first)).map(|_| Day::InSomeOrder(readings))
    }
}

/// The seconds since midnight in UTC of a time such as `9:00:00.25 PM` or `09:00+01`.
fn clock_seconds(text: &str) -> Option<f64> {
    const HALF_DAY_SECONDS: f64 = DAY_SECONDS / 2.0;
    let zone_at = text.find(|letter: char| !letter.is_ascii_digit() && !":.,".contains(letter));
    let (clock, zone) = text.split_at(zone_at.unwrap_or(text.len()));
    let seconds = time_of_day(clock)?;
    let zone = zone.trim();
    let (half, after_half) = zone.split_once(' ').unwrap_or((zone, ""));
    let half_begins = if half.eq_ignore_ascii_case("am") {
        0.0
    } else if half.eq_ignore_ascii_case("pm") {
        HALF_DAY_SECONDS
    } else {
        return Some(seconds - offset_seconds(zone)?);
    };
    if seconds >= HALF_DAY_SECONDS + 3_600.0 {
        return None;
    }
    Some(half_begins + seconds % HALF_DAY_SECONDS - offset_seconds(after_half)?)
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
    use super::{DAY_SECONDS, DateError, Dates};

    fn unix_seconds(text: &str) -> Option<f64> {
        Dates::default().seconds(text).ok()
    }

    #[test]
    fn the_order_of_day_and_month_is_needed_only_for_a_second_date() {
        for (first, second, days) in [
            ("12/11/2026", "12/11/2026", Ok(0.0)),
            ("12/11/2026", "13/11/2026", Ok(1.0)),
            ("11/12/2026", "11/13/2026", Ok(1.0)),
            ("30/11/2026", "01/12/2026", Ok(1.0)),
            ("01.02.2026", "02.02.2026", Ok(1.0)),
            ("01/02/2026", "02/02/2026", Err(DateError::Ambiguous)),
            ("30/11/2026", "11/30/2026", Err(DateError::NoDate)),
        ] {
            let mut dates = Dates::default();
            let start = dates.seconds(&format!("{first} 09:00")).unwrap();
            let end = dates.seconds(&format!("{second} 09:00"));
            assert_eq!(
                end.map(|end| (end - start) / DAY_SECONDS),
                days,
                "{first}, {second}"
            );
        }
    }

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
            "[29/Feb/2024:10:00:00.250 +0100]",
            "Thu, 29 Feb 2024 09:00:00.250 GMT",
            "February 29, 2024, 9:00:00.250 AM",
            "2/29/2024 12:00:00.250 PM +03:00",
            "2/29/24 12:00:00.250 am -09",
            "29/02/2024 09:00:00.250",
            "29.02.2024, 09:00:00,250",
            "29-Feb-24 09:00:00.250",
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
            "2026-11-30 13:00:00 PM",
            "2026-11-30T09:00:00+1é1",
            "13/30/2026 09:00:00",
            "26-11-30 09:00:00",
            "2026-11-30",
            "12.5",
        ] {
            assert_eq!(unix_seconds(text), None, "{text}");
        }
    }
}
