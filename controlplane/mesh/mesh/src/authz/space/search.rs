//! Finds a request that satisfies a formula, by a tableau with conflict-directed backjumping.
//!
//! The search always has a request that satisfies the literals that it has assumed. It branches only on a disjunction
//! that this request fails, so most permissions of a long list cost one test.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::Unknown;
use super::atoms::{Atoms, Formula, Lines, Literal};
use crate::request::Request;

/// The largest number of nested choices, which bounds the stack.
const DEPTH_MAX: usize = 400;

/// The choices that have led to an assumption or to a conflict, by their depth.
type Choices = BTreeSet<usize>;

enum SearchResult {
    /// The value of each dimension.
    Found(Vec<Lines>),
    Conflict(Choices),
}

struct Search<'a, 'b> {
    atoms: &'a mut Atoms<'b>,
    literals: Vec<(Literal, Rc<Choices>)>,
    /// The assumed disjunctions, except those of which the search has chosen an alternative.
    open: Vec<(Rc<[Formula]>, Rc<Choices>)>,
}

/// A request that satisfies the formula; `None` if none does.
pub(super) fn search(atoms: &mut Atoms<'_>, formula: &Formula) -> Result<Option<Request>, Unknown> {
    let formula = Formula::all([atoms.valid_request(), formula.clone()]);
    let values = atoms.usual_values();
    let mut search = Search { atoms, literals: Vec::new(), open: Vec::new() };
    Ok(match search.assume(&formula, &Rc::default(), values, 0)? {
        SearchResult::Found(values) => Some(search.atoms.request(&values)),
        SearchResult::Conflict(_) => None,
    })
}

impl Search<'_, '_> {
    /// Searches with one more assumption, and then withdraws the assumption.
    fn assume(
        &mut self,
        formula: &Formula,
        because: &Rc<Choices>,
        mut values: Vec<Lines>,
        depth: usize,
    ) -> Result<SearchResult, Unknown> {
        let literals = self.literals.len();
        let open = self.open.len();
        self.add(formula, because);
        self.atoms.budget.spend(values.len() + self.literals.len() + self.open.len())?;
        let result = match self.satisfy_literals(literals, &mut values)? {
            Some(conflict) => SearchResult::Conflict(conflict),
            None => self.branch(values, depth)?,
        };
        self.literals.truncate(literals);
        self.open.truncate(open);
        Ok(result)
    }

    fn add(&mut self, formula: &Formula, because: &Rc<Choices>) {
        match formula {
            Formula::Literal(literal) => self.literals.push((*literal, Rc::clone(because))),
            Formula::All(parts) => parts.iter().for_each(|part| self.add(part, because)),
            Formula::Any(parts) => self.open.push((Rc::clone(parts), Rc::clone(because))),
        }
    }

    /// Changes the values so that the literals from position `start` on hold too, or returns the conflict.
    fn satisfy_literals(&mut self, start: usize, values: &mut [Lines]) -> Result<Option<Choices>, Unknown> {
        for position in start..self.literals.len() {
            let literal = self.literals[position].0;
            if self.atoms.holds(literal, &values[literal.dimension])? {
                continue;
            }

            // Look for a new value that satisfies all literals of this dimension.
            let assumed = self.literals.iter().map(|(other, _)| *other);
            let assumed: Vec<_> = assumed.filter(|other| other.dimension == literal.dimension).collect();
            match self.atoms.solve(literal, &assumed)? {
                Ok(lines) => values[literal.dimension] = lines,
                Err(conflict) => {
                    // Report the choices that introduced the conflicting literals.
                    let causes =
                        conflict.iter().filter_map(|cause| self.literals.iter().find(|(other, _)| other == cause));
                    return Ok(Some(causes.flat_map(|(_, because)| because.iter().copied()).collect()));
                }
            }
        }
        Ok(None)
    }

    /// Tries the alternatives of a disjunction that the values fail.
    fn branch(&mut self, values: Vec<Lines>, depth: usize) -> Result<SearchResult, Unknown> {
        let Some(position) = self.shortest_failed(&values)? else { return Ok(SearchResult::Found(values)) };
        if depth == DEPTH_MAX {
            return Err(Unknown::too_complex());
        }
        let (alternatives, because) = self.open.remove(position);
        let chosen = Rc::new(because.iter().copied().chain([depth]).collect::<Choices>());
        let mut conflict = Choices::clone(&because);
        for alternative in alternatives.iter() {
            match self.assume(alternative, &chosen, values.clone(), depth + 1)? {
                SearchResult::Found(values) => return Ok(SearchResult::Found(values)),
                SearchResult::Conflict(causes) if causes.contains(&depth) => conflict.extend(causes.range(..depth)),
                // The other alternatives would end in the same conflict.
                SearchResult::Conflict(causes) => {
                    conflict = causes;
                    break;
                }
            }
        }
        self.open.insert(position, (alternatives, because));
        Ok(SearchResult::Conflict(conflict))
    }

    /// The position of the open disjunction with the fewest alternatives among those that the values fail.
    fn shortest_failed(&mut self, values: &[Lines]) -> Result<Option<usize>, Unknown> {
        let mut shortest: Option<(usize, usize)> = None;
        for (position, (alternatives, _)) in self.open.iter().enumerate().rev() {
            let is_shorter = shortest.is_none_or(|(_, length)| alternatives.len() < length);
            if is_shorter && !any_is(self.atoms, alternatives, true, values)? {
                shortest = Some((position, alternatives.len()));
            }
        }
        Ok(shortest.map(|(position, _)| position))
    }
}

/// Whether one of the formulas has the result `wanted` for these values.
fn any_is(atoms: &mut Atoms<'_>, formulas: &[Formula], wanted: bool, values: &[Lines]) -> Result<bool, Unknown> {
    for formula in formulas {
        let result = match formula {
            Formula::Literal(literal) => atoms.holds(*literal, &values[literal.dimension])?,
            Formula::All(parts) => !any_is(atoms, parts, false, values)?,
            Formula::Any(parts) => any_is(atoms, parts, true, values)?,
        };
        if result == wanted {
            return Ok(true);
        }
    }
    Ok(false)
}
