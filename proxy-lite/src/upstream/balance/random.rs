//! A random choice among endpoints, by weight.

/// An endpoint, by its position in the cluster, with its current weight.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::upstream) struct Weighted {
    pub(in crate::upstream) endpoint: usize,
    pub(in crate::upstream) weight: f64,
}

/// Endpoints with their weights, in the order of the cluster's endpoints.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    list: Vec<Weighted>,
    /// For each endpoint, the sum of its weight and the weights before it.
    sums: Vec<f64>,
}

impl FromIterator<Weighted> for Candidates {
    fn from_iter<I: IntoIterator<Item = Weighted>>(endpoints: I) -> Self {
        let list: Vec<_> = endpoints.into_iter().collect();
        let mut sum = 0.0;
        let add = |candidate: &Weighted| {
            sum += candidate.weight;
            sum
        };
        Self { sums: list.iter().map(add).collect(), list }
    }
}

impl Candidates {
    pub(super) fn list(&self) -> &[Weighted] {
        &self.list
    }

    /// The endpoints that are not in `skipped`.
    pub(super) fn without(&self, skipped: &[usize]) -> Self {
        self.list.iter().filter(|candidate| !skipped.contains(&candidate.endpoint)).copied().collect()
    }

    /// Draws one endpoint.
    pub(super) fn draw(&self) -> Option<Weighted> {
        match self.list.as_slice() {
            [only] => Some(*only),
            _ => self.at(rand::random::<f64>() * self.sums.last()?),
        }
    }

    /// Draws several endpoints one after the other, and returns the best one: `is_better` tells whether its first
    /// argument should get the request instead of the second one. The same endpoint is not drawn twice in a row.
    pub(super) fn best(&self, draws: u32, is_better: impl Fn(Weighted, Weighted) -> bool) -> Option<Weighted> {
        let mut best = self.draw()?;
        for _ in 1..draws.min(u32::try_from(self.list.len()).unwrap_or(u32::MAX)) {
            let other = self.draw_other(best.endpoint)?;
            if is_better(other, best) {
                best = other;
            }
        }
        Some(best)
    }

    /// Draws one endpoint, but not this one.
    fn draw_other(&self, endpoint: usize) -> Option<Weighted> {
        let known = self.list.binary_search_by_key(&endpoint, |candidate| candidate.endpoint).ok()?;
        let weight = self.list.get(known)?.weight;
        let end = self.sums.get(known)?;
        let point = rand::random::<f64>() * (self.sums.last()? - weight);
        self.at(if point < end - weight { point } else { point + weight })
    }

    /// The endpoint at this point between 0 and the sum of all weights.
    fn at(&self, point: f64) -> Option<Weighted> {
        let position = self.sums.partition_point(|sum| *sum <= point);
        self.list.get(position).or(self.list.last()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(weights: &[f64]) -> Candidates {
        weights.iter().enumerate().map(|(endpoint, weight)| Weighted { endpoint, weight: *weight }).collect()
    }

    #[test]
    fn endpoints_are_drawn_by_weight() {
        let all = candidates(&[1.0, 0.0, 3.0]);
        let found = [0.0, 0.9, 1.0, 3.9, 4.0].map(|point| all.at(point).unwrap().endpoint);
        assert_eq!(found, [0, 0, 2, 2, 2]);
        let count = (0..10_000).filter(|_| all.draw().unwrap().endpoint == 2).count();
        assert!((7000..8000).contains(&count), "{count}");
        assert_eq!(all.without(&[2]).draw(), Some(Weighted { endpoint: 0, weight: 1.0 }));
        assert_eq!(all.without(&[0, 1, 2]).draw(), None);
    }

    #[test]
    fn the_better_of_two_different_endpoints_is_selected() {
        let all = candidates(&[1.0, 1000.0]);
        for _ in 0..100 {
            assert_eq!(all.best(2, |one, other| one.endpoint < other.endpoint).unwrap().endpoint, 0);
        }
        assert_eq!(candidates(&[1.0]).best(2, |_, _| true).unwrap().endpoint, 0);
    }
}
