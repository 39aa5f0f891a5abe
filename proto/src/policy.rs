//! The policy of a file or a directory: its protection, its storage classes, and what they become with age.
//!
//! As text: `3x`, `3x@ssd`, `3x@ssd+hdd` (one replica on `ssd`), `3x@ssd,30d:ec-4+2@hdd`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::ErrorCode;
use crate::fs::{Attr, Classes, Tiering};
use crate::limits::MAX_REPLICATION;
use crate::protection::Protection;
use crate::quantity::parse_time;

const DAY_S: u64 = 86_400;
/// The units of an age with their seconds. An age is shown in the first that divides it.
const AGE_UNITS: [(char, u64); 4] = [('d', DAY_S), ('h', 3_600), ('m', 60), ('s', 1)];
const NEEDS_PROTECTION: &str =
    "a storage class or aging needs an explicit protection; use for example 3x@ssd";

/// How data is stored at one age.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tier {
    /// Its replicas or its erasure coding.
    pub protection: Protection,
    /// The disks that it belongs on.
    pub classes: Classes,
}

/// How files are stored once they have not been modified for some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Aging {
    /// The time since a file's mtime, in whole seconds.
    pub after: Duration,
    /// The tier from then on.
    pub tier: Tier,
}

/// How the data of a file, or of new files in a directory, is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// The tier of new data.
    pub tier: Tier,
    /// `None`: data stays in its first tier.
    pub aging: Option<Aging>,
}

impl Tier {
    fn from_fields(replication: u32, coding: u32, classes: Classes) -> Tier {
        // A client that knows no classes can change the protection alone. Classes that do not fit it have no effect.
        let protection = Protection::from_numbers(replication, coding);
        let classes = match protection {
            Protection::Default => Classes::default(),
            Protection::Replicas(_) => classes,
            Protection::Coded(_) => Classes { first: 0, ..classes },
        };
        Tier { protection, classes }
    }

    fn check(self) -> Result<(), String> {
        check_classes(self.classes)?;
        match self.protection {
            Protection::Default if !self.classes.is_any() => Err(NEEDS_PROTECTION.to_owned()),
            Protection::Replicas(replicas) if !(1..=MAX_REPLICATION).contains(&replicas) => {
                Err(format!("use 1x to {MAX_REPLICATION}x for replicas"))
            }
            Protection::Coded(coding) if self.classes.first != 0 => Err(format!(
                "an erasure coding takes one storage class; use {coding}@{}",
                self.classes.of_rest()
            )),
            _ => Ok(()),
        }
    }
}

fn check_classes(classes: Classes) -> Result<(), String> {
    if let Some(class) = [classes.of_rest(), classes.of_first()].into_iter().find(|class| !class.is_valid()) {
        return Err(format!("{} is not the number of a storage class", class.number()));
    }
    if classes.first != 0 && (classes.rest == 0 || classes.rest == classes.first) {
        return Err("a storage class for one replica needs a different one for the others".to_owned());
    }
    Ok(())
}

impl Aging {
    fn check(self) -> Result<(), String> {
        check_age(self.after)?;
        if self.tier.protection == Protection::Default {
            return Err(NEEDS_PROTECTION.to_owned());
        }
        self.tier.check()
    }
}

impl Policy {
    /// Returns the policy in the attributes of a file or a directory.
    pub fn of(attr: &Attr) -> Policy {
        Policy::from_fields(attr.replication, attr.coding, attr.tiering)
    }

    /// Returns the policy that records and messages have in these fields.
    pub fn from_fields(replication: u32, coding: u32, tiering: Option<Tiering>) -> Policy {
        let tiering = tiering.unwrap_or_default();
        let tier = Tier::from_fields(replication, coding, tiering.classes());
        Policy { tier, aging: tiering.aging().filter(|_| tier.protection != Protection::Default) }
    }

    /// Returns all but the first protection, for records and messages; `None`: it has no class and no aging.
    pub fn tiering(self) -> Option<Tiering> {
        let aging = self.aging.unwrap_or_default();
        let (aged_replication, aged_coding) = aging.tier.protection.numbers();
        let tiering = Tiering {
            rest: self.tier.classes.rest,
            first: self.tier.classes.first,
            age_s: u32::try_from(aging.after.as_secs()).unwrap_or(u32::MAX),
            aged_replication,
            aged_coding,
            aged_rest: aging.tier.classes.rest,
            aged_first: aging.tier.classes.first,
        };
        (tiering != Tiering::default()).then_some(tiering)
    }

    /// Returns `replication`, `coding` and `tiering` of a request for exactly this policy.
    pub fn to_fields(self) -> (u32, u32, Option<Tiering>) {
        // An absent tiering would keep the old one, or inherit the directory's. `default` needs none.
        let (replication, coding) = self.tier.protection.numbers();
        (replication, coding, (replication != 0).then(|| self.tiering().unwrap_or_default()))
    }

    /// Returns it with another protection of new data, and with the classes and the aging that fit that.
    pub fn with_protection(self, protection: Protection) -> Policy {
        let (replication, coding) = protection.numbers();
        Policy::from_fields(replication, coding, self.tiering())
    }

    /// Returns what a file gets: see [`Protection::for_files`].
    pub fn for_files(mut self, default_replication: u32) -> Policy {
        self.tier.protection = self.tier.protection.for_files(default_replication);
        self
    }

    /// Returns the date from which on a file with this mtime is in the second tier; `None`: there is none.
    pub fn ages_at(self, mtime_ns: i64) -> Option<i64> {
        let after_ns = i64::try_from(self.aging?.after.as_nanos()).unwrap_or(i64::MAX);
        Some(mtime_ns.saturating_add(after_ns))
    }

    /// Returns the tier at a date of a file with this mtime.
    pub fn tier_at(self, mtime_ns: i64, date_ns: i64) -> Tier {
        match self.aging.zip(self.ages_at(mtime_ns)) {
            Some((aging, due_ns)) if due_ns <= date_ns => aging.tier,
            _ => self.tier,
        }
    }

    /// Returns its one or two tiers, the first one first.
    pub fn tiers(self) -> impl Iterator<Item = Tier> + Clone {
        std::iter::once(self.tier).chain(self.aging.map(|aging| aging.tier))
    }

    /// Checks a policy that was built from its parts. Whether a cluster can meet it is for the leader to say.
    pub fn check(self) -> Result<(), String> {
        self.tier.check()?;
        match self.aging {
            Some(_) if self.tier.protection == Protection::Default => Err(NEEDS_PROTECTION.to_owned()),
            Some(aging) => aging.check(),
            None => Ok(()),
        }
    }
}

impl Tiering {
    /// Returns the classes of new data.
    pub fn classes(self) -> Classes {
        Classes { rest: self.rest, first: self.first }
    }

    fn aging(self) -> Option<Aging> {
        let classes = Classes { rest: self.aged_rest, first: self.aged_first };
        (self.age_s != 0).then(|| Aging {
            after: Duration::from_secs(u64::from(self.age_s)),
            tier: Tier::from_fields(self.aged_replication, self.aged_coding, classes),
        })
    }

    /// Checks what a client has sent: it must be empty, or the tiering of a valid policy.
    pub fn check(self) -> crate::Result<()> {
        let invalid = |cause: &str| ErrorCode::Invalid.because(format!("invalid policy: {cause}"));

        // Every valid tiering fits a first tier with replicas.
        let policy = Policy::from_fields(1, 0, Some(self));
        policy.check().map_err(|cause| invalid(&cause))?;
        if policy.tiering().unwrap_or_default() != self {
            return Err(invalid("the fields of its second tier contradict each other"));
        }
        Ok(())
    }
}

/// Parses an age such as `30d`.
pub fn parse_age(text: &str) -> Result<Duration, String> {
    let age = parse_time(text).map_err(|cause| format!("invalid age {cause}"))?;
    check_age(age)?;
    Ok(age)
}

/// Formats an age as [`parse_age`] reads it.
pub fn format_age(age: Duration) -> String {
    let age_s = age.as_secs();
    let (unit, unit_s) =
        AGE_UNITS.into_iter().find(|(_, unit_s)| age_s.is_multiple_of(*unit_s)).unwrap_or(('s', 1));
    format!("{}{unit}", age_s / unit_s)
}

fn check_age(age: Duration) -> Result<(), String> {
    let max_s = u64::from(u32::MAX);
    if age.subsec_nanos() != 0 || !(1..=max_s).contains(&age.as_secs()) {
        return Err(format!("the age is out of range; use whole seconds from 1s to {}d", max_s / DAY_S));
    }
    Ok(())
}

impl From<Protection> for Tier {
    fn from(protection: Protection) -> Tier {
        Tier { protection, classes: Classes::default() }
    }
}

impl From<Tier> for Policy {
    fn from(tier: Tier) -> Policy {
        Policy { tier, aging: None }
    }
}

impl From<Protection> for Policy {
    fn from(protection: Protection) -> Policy {
        Tier::from(protection).into()
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.protection)?;
        if self.classes.is_any() { Ok(()) } else { write!(out, "@{}", self.classes) }
    }
}

impl fmt::Display for Aging {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", format_age(self.after), self.tier)
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.aging {
            Some(aging) => write!(out, "{},{aging}", self.tier),
            None => write!(out, "{}", self.tier),
        }
    }
}

impl FromStr for Tier {
    type Err = String;

    fn from_str(text: &str) -> Result<Tier, String> {
        let tier = match text.split_once('@') {
            Some(("", _)) => return Err(NEEDS_PROTECTION.to_owned()),
            Some((protection, classes)) => {
                Tier { protection: protection.parse()?, classes: classes.parse()? }
            }
            None => Tier::from(text.parse::<Protection>()?),
        };
        tier.check()?;
        Ok(tier)
    }
}

impl FromStr for Aging {
    type Err = String;

    fn from_str(text: &str) -> Result<Aging, String> {
        let Some((after, tier)) = text.split_once(':').filter(|(_, tier)| !tier.contains(',')) else {
            return Err(format!("invalid aging {text:?}: use one age and one tier, such as 30d:ec-4+2@hdd"));
        };
        let aging = Aging { after: parse_age(after)?, tier: tier.parse()? };
        aging.check()?;
        Ok(aging)
    }
}

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Policy, String> {
        let policy = match text.split_once(',') {
            Some((tier, aging)) => Policy { tier: tier.parse()?, aging: Some(aging.parse()?) },
            None => Policy { tier: text.parse()?, aging: None },
        };
        policy.check()?;
        Ok(policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(text: &str) -> Policy {
        text.parse().unwrap()
    }

    #[test]
    fn policies_round_trip_through_text_and_fields() {
        for text in
            ["default", "3x", "ec-4+2@hdd", "3x@ssd+hdd", "3x@ssd,30d:ec-4+2@hdd", "3x,90s:2x@ssd+hdd"]
        {
            let parsed = policy(text);
            let (replication, coding) = parsed.tier.protection.numbers();
            assert_eq!(parsed.to_string(), text);
            assert_eq!(Policy::from_fields(replication, coding, parsed.tiering()), parsed);
            parsed.tiering().unwrap_or_default().check().unwrap();
        }
        assert_eq!(policy("3x,2w:2x").to_string(), "3x,14d:2x");
        assert_eq!(policy("ec-4+2").tiering(), None);
    }

    #[test]
    fn invalid_text_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("@ssd", "explicit protection"),
            ("default@ssd", "explicit protection"),
            ("default,1d:2x", "explicit protection"),
            ("3x,1d:default", "explicit protection"),
            ("3x@", "invalid storage class"),
            ("3x@a+b+c", "invalid storage class"),
            ("ec-4+2@ssd+hdd", "one storage class"),
            ("3x,30:2x", "unit"),
            ("3x,0d:2x", "out of range"),
            ("3x,99999999999999999w:2x", "out of range"),
            ("3x,30d", "one age and one tier"),
            ("3x,1d:2x,2d:1x", "one age and one tier"),
        ] {
            let error = text.parse::<Policy>().unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn invalid_fields_are_rejected() {
        let valid = policy("3x@ssd+hdd,30d:ec-4+2@hdd").tiering().unwrap();
        for tiering in [
            Tiering { rest: u64::MAX, ..valid },
            Tiering { rest: 0, ..valid },
            Tiering { age_s: 0, ..valid },
            Tiering { aged_coding: 1, ..valid },
            Tiering { aged_replication: 1, ..valid },
            Tiering { aged_coding: 0, aged_replication: MAX_REPLICATION + 1, ..valid },
            Tiering { aged_first: valid.first, ..valid },
        ] {
            assert!(tiering.check().is_err(), "{tiering:?}");
        }
    }

    #[test]
    fn the_second_tier_applies_from_the_due_date() {
        let aging = policy("3x@ssd,1s:2x@hdd");
        assert_eq!(aging.tier_at(5, 1_000_000_004), aging.tier);
        assert_eq!(aging.tier_at(5, 1_000_000_005).to_string(), "2x@hdd");
        assert_eq!(aging.ages_at(i64::MAX), Some(i64::MAX));
        assert_eq!(policy("3x@ssd").ages_at(5), None);
    }

    #[test]
    fn classes_that_do_not_fit_the_protection_are_ignored() {
        let tiering = policy("3x@ssd+hdd,1d:2x").tiering();
        assert_eq!(Policy::from_fields(3, 0x402, tiering), policy("ec-4+2@hdd,1d:2x"));
        assert_eq!(Policy::from_fields(0, 0, tiering), Policy::default());
    }
}
