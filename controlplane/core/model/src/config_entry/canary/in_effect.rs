//! What a canary does to the routes of its service. Nothing of it is stored outside the canary's entry.
//!
//! ```text
//! splitter, or else the resolver's default ─> earlier promotions ─> the canary's own weights ─> splitter in effect
//! ```
//!
//! A promotion lasts until somebody writes other weights for its versions, so later changes in git have their plain meaning.

use serde::{Deserialize, Serialize};

use super::progress::WHOLE;
use super::{Canary, Phase, Routing, Version};
use crate::config_entry::{ServiceResolver, ServiceRouter, ServiceSplitter, Split};
use crate::feature::RETURNING_CANARIES;

/// The calls that the written entries give to one version go to another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Promotion {
    pub from: Version,
    pub to: Version,
}

/// The entries of a service that people have written.
#[derive(Clone, Copy)]
pub struct Written<'a> {
    pub name: &'a str,
    pub splitter: Option<&'a ServiceSplitter>,
    pub resolver: Option<&'a ServiceResolver>,
}

impl Written<'_> {
    /// The splitter, or one that sends all calls where the resolver does.
    #[must_use]
    pub fn splits(&self) -> ServiceSplitter {
        self.splitter.cloned().unwrap_or_else(|| {
            let target = |resolver: &ServiceResolver| match &resolver.redirect {
                Some(to) => (to.service.clone(), to.service_subset.clone()),
                None => (String::new(), resolver.default_subset.clone()),
            };
            let (service, service_subset) = self.resolver.map(target).unwrap_or_default();
            let splits = vec![Split { weight: 100.0, service, service_subset, ..Split::default() }];
            ServiceSplitter { name: self.name.to_owned(), splits, ..ServiceSplitter::default() }
        })
    }

    fn has(&self, version: &Version) -> bool {
        version
            .subset
            .as_ref()
            .is_none_or(|subset| self.resolver.is_some_and(|resolver| resolver.subsets.contains_key(subset)))
    }
}

/// The share of `to` in the calls to both versions, in hundredths of a percent; `None` if neither gets calls.
fn share(splitter: &ServiceSplitter, from: &Version, to: &Version) -> Option<u32> {
    (to.weight(splitter) * WHOLE).checked_div(from.weight(splitter) + to.weight(splitter))
}

impl Routing {
    /// The share of the new version in the calls to both, in hundredths of a percent; `None` if neither gets calls.
    #[must_use]
    pub fn share(&self, splitter: &ServiceSplitter) -> Option<u32> {
        share(splitter, &self.old, &self.new)
    }
}

impl Canary {
    /// The versions of a canary that has started, and writes no other entry.
    #[must_use]
    pub fn derived(&self) -> Option<&Routing> {
        self.progress.as_ref()?.routing.as_ref().filter(|routing| routing.is_derived)
    }

    /// The same while the canary's own weights apply.
    fn weighted(&self) -> Option<&Routing> {
        let applies = self.phase().is_active() || self.phase() == Phase::Promoted;
        self.derived().filter(|routing| applies && !routing.is_superseded)
    }

    /// The splitter after the earlier promotions, from which this canary starts.
    #[must_use]
    pub fn base(&self, written: Written<'_>) -> ServiceSplitter {
        let mut splitter = written.splits();
        if self.promotions.is_empty() {
            return splitter;
        }
        for mut split in std::mem::take(&mut splitter.splits) {
            let named = Version::of(written.name, &split);
            let version = self
                .promotions
                .iter()
                .find(|promotion| promotion.from == named)
                .map_or(&named, |promotion| &promotion.to);
            (split.service, split.service_subset) = version.fields(written.name);
            match splitter.splits.iter_mut().find(|other| Version::of(written.name, other) == *version) {
                Some(other) => other.weight = f64::from(other.hundredths() + split.hundredths()) / 100.0,
                None => splitter.splits.push(split),
            }
        }
        splitter
    }

    /// The splitter in effect; `None`: the written entries apply.
    #[must_use]
    pub fn splitter(&self, written: Written<'_>) -> Option<ServiceSplitter> {
        if self.promotions.is_empty() && self.weighted().is_none() {
            return None;
        }
        let base = self.base(written);
        let step = self.progress.as_ref().and_then(|progress| progress.step);
        let weighted =
            self.weighted().and_then(|routing| routing.clone().split(written.name, Some(&base), self.phase(), step));
        weighted.or_else(|| (!self.promotions.is_empty()).then_some(base))
    }

    /// The router in effect; `None`: the written one applies.
    #[must_use]
    pub fn router(&self, written: Option<&ServiceRouter>) -> Option<ServiceRouter> {
        let step = self.progress.as_ref().filter(|progress| progress.phase.is_active())?.step;
        self.derived()?.route(self, written, step).filter(|router| Some(router) != written)
    }

    /// The promotions from which the next canary of the service starts.
    #[must_use]
    pub fn all_promotions(&self) -> Vec<Promotion> {
        let mut promotions = self.promotions.clone();
        if self.phase() != Phase::Promoted {
            return promotions;
        }
        let Some(Routing { old, new, .. }) = self.weighted() else { return promotions };

        // All calls that reached the old version, directly or by an earlier promotion, now reach the new one.
        for promotion in promotions.iter_mut().filter(|promotion| promotion.to == *old) {
            promotion.to = new.clone();
        }
        if promotions.iter().all(|promotion| promotion.from != *old) {
            promotions.push(Promotion { from: old.clone(), to: new.clone() });
        }
        promotions.retain(|promotion| promotion.from != promotion.to);
        promotions
    }

    /// This canary after a write has changed the entries of its service from `was` to `is`, at this feature level.
    ///
    /// # Errors
    /// The write would have no effect, because the canary is running.
    pub fn after_write(&self, was: Written<'_>, is: Written<'_>, level: u32) -> Result<Self, CanaryRunning> {
        // A promotion ends once the written weights of its versions change.
        let mut next = self.clone();
        let before = was.splits();
        let after = is.splits();
        next.promotions.retain(|Promotion { from, to }| {
            from.weight(&after) > 0 && is.has(to) && share(&before, from, to) == share(&after, from, to)
        });

        let Some(routing) = self.weighted() else { return Ok(next) };
        let keeps_base = is.has(&routing.new) && routing.share(&self.base(was)) == routing.share(&next.base(is));

        // If the canary has led back to the written version, an earlier promotion hides the change from the base.
        let written_shares = routing.share(&before).zip(routing.share(&after));
        let overrides_promotion = level >= RETURNING_CANARIES
            && self.phase() == Phase::Promoted
            && written_shares.is_some_and(|(before, after)| before != after);
        if keeps_base && !overrides_promotion {
            return Ok(next);
        }

        // The write changes this canary's own versions, which is allowed only after its end.
        if self.phase().is_active() {
            let Routing { old, new, .. } = routing;
            return Err(CanaryRunning { name: self.name.clone(), old: old.to_string(), new: new.to_string() });
        }
        if let Some(progress) = &mut next.progress
            && let Some(routing) = &mut progress.routing
        {
            routing.is_superseded = true;
        }
        Ok(next)
    }

    /// Says which calls reach their version only by a promotion; `None` if the written entries have the same effect.
    #[must_use]
    pub fn unwritten(&self, written: Written<'_>) -> Option<String> {
        let splits = written.splits();
        let Promotion { from, to } =
            self.all_promotions().into_iter().find(|promotion| promotion.from.weight(&splits) > 0)?;
        let place = match (written.splitter, &to.subset) {
            (Some(_), _) => "name it in the service-splitter",
            (None, Some(_)) => "make it the DefaultSubset of the service-resolver",
            (None, None) => "redirect to it in the service-resolver",
        };
        Some(format!("only the canary of {} sends the calls for {from} to {to}: {place}", self.name))
    }
}

/// A write would have no effect, because a running canary divides the calls between these versions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the canary of {name} divides the calls between {old} and {new}, so this change would have no effect: \
     first run \"weft canary promote {name}\" or \"weft canary abort {name}\""
)]
pub struct CanaryRunning {
    pub name: String,
    pub old: String,
    pub new: String,
}

crate::into_message!(CanaryRunning);
