//! Reads the dates with which log tools, databases, web servers and spreadsheets export times.

use jiff::civil::{Date, Time};
use jiff::fmt::strtime::BrokenDownTime;

/// The dates that have one meaning. `26-11-30` is not among them, because its year may come first or last.
const DATES: [&str; 11] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d.%m.%y",
    "%d/%b/%Y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%d %b %Y",
    "%a, %d %b %Y",
    "%d-%b-%Y",
    "%d-%b-%y",
];
const DAY_FIRST: [&str; 3] = ["%d/%m/%Y", "%d/%m/%y", "%d-%m-%Y"];
const MONTH_FIRST: [&str; 3] = ["%m/%d/%Y", "%m/%d/%y", "%m-%d-%Y"];
/// The first form that matches the start of a text counts.
const CLOCKS: [&str; 4] = ["%I:%M:%S%.f %p", "%H:%M:%S%.f", "%I:%M %p", "%H:%M"];
const OFFSETS: [&str; 2] = ["%z", "%:::z"];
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

fn day(date: &str) -> Option<Day> {
    if let Some(days) = days(date, &DATES) {
        return Some(Day::Since1970(days));
    }
    let readings = Readings {
        day_first: days(date, &DAY_FIRST),
        month_first: days(date, &MONTH_FIRST),
    };
    (readings.day_first.or(readings.month_first)).map(|_| Day::InSomeOrder(readings))
}

/// The days since 1970 of a date in one of these forms.
fn days(text: &str, forms: &[&str]) -> Option<i32> {
    let mut dates = forms.iter().filter_map(|form| Date::strptime(form, text).ok());
    // `%Y` also takes two digits, which may be a day.
    let date = dates.find(|date| date.year() >= 1_000)?;
    Some(date.since(Date::constant(1970, 1, 1)).ok()?.get_days())
}

/// The seconds since midnight in UTC of a time such as `9:00:00.25 PM` or `09:00+01`.
fn clock_seconds(text: &str) -> Option<f64> {
    let text = text.replace(',', ".");
    let (clock, len) = CLOCKS
        .iter()
        .find_map(|form| BrokenDownTime::parse_prefix(form, &text).ok())?;
    let seconds = clock
        .to_time()
        .ok()?
        .duration_since(Time::midnight())
        .as_secs_f64();
    Some(seconds - offset_seconds(text.get(len..)?.trim())?)
}

/// A zone that has only a name, such as `CET`, counts as UTC, because a replay needs only the differences of times.
fn offset_seconds(zone: &str) -> Option<f64> {
    let is_name = |name: &str| {
        matches!(name, "" | "Z" | "z")
            || ((3..=5).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_uppercase()))
    };
    let Some(sign) = zone.find(['+', '-']) else {
        return is_name(zone).then_some(0.0);
    };
    let (before, offset) = zone.split_at(sign);
    let (offset, after) = offset.split_once(' ').unwrap_or((offset, ""));
    let offset = OFFSETS
        .iter()
        .find_map(|form| BrokenDownTime::parse(form, offset).ok()?.offset())?;
    (is_name(before) && is_name(after)).then_some(f64::from(offset.seconds()))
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
            "29.2.24 9:00:00.250",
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
