//! How clearly a share of bad requests exceeds a bound, as a log-likelihood ratio. An excess of `z` standard deviations has
//! an evidence of about `z² / 2`; unlike `z`, the evidence is also valid for a few bad requests.

/// The bad ones among some requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proportion {
    pub(super) bad: f64,
    pub(super) all: f64,
}

impl Proportion {
    pub(super) fn share(self) -> f64 {
        (self.bad / self.all.max(1.0)).min(1.0)
    }

    /// The evidence that the true share is above `bound`; 0 if the measured one is not.
    pub(super) fn above(self, bound: f64) -> f64 {
        if self.share() > bound + 1e-9 { self.against(bound) } else { 0.0 }
    }

    /// The evidence that the true share is more than `margin` above that of `other`.
    pub(super) fn above_other(self, other: Self, margin: f64) -> f64 {
        let mut low = other.share();
        let mut high = self.share() - margin;
        if high <= low {
            return 0.0;
        }
        // The share of `other` that explains both measurements best is the minimum of a convex function.
        let evidence = |share: f64| other.against(share) + self.against(share + margin);
        for _ in 0..40 {
            let third = (high - low) / 3.0;
            if evidence(low + third) < evidence(high - third) { high -= third } else { low += third }
        }
        evidence(low.midpoint(high))
    }

    /// The evidence that the true share is not `assumed`.
    fn against(self, assumed: f64) -> f64 {
        let term = |found: f64, assumed: f64| if found > 0.0 { found * (found / assumed.max(1e-12)).ln() } else { 0.0 };
        self.all * (term(self.share(), assumed) + term(1.0 - self.share(), 1.0 - assumed))
    }
}
