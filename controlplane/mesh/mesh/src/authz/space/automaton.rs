//! String matches as finite automata, and the shortest text that some of them accept and others reject.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, VecDeque};

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::{start, syntax};
use regex_automata::{Anchored, MatchKind};

use super::{Budget, Unknown};
use crate::text::{Form, Text};

/// The largest number of states of a product of automata, which bounds the memory of a search.
const STATES_MAX: usize = 50_000;

/// A string match. Its automaton is built when a search first needs it.
pub(super) struct Matcher {
    pub(super) text: Text,
    automaton: OnceCell<Automaton>,
}

/// A deterministic automaton whose states are built when they are first reached.
struct Automaton {
    dfa: DFA,
    cache: RefCell<Cache>,
    start: LazyStateID,
}

impl Matcher {
    pub(super) const fn new(text: Text) -> Self {
        Self { text, automaton: OnceCell::new() }
    }

    pub(super) fn matches(&self, bytes: &[u8], budget: &mut Budget) -> Result<bool, Unknown> {
        budget.spend(1 + bytes.len())?;
        if self.text.form != Form::Regex {
            return Ok(self.text.matches(bytes));
        }
        let automaton = self.automaton(budget)?;
        let end = bytes.iter().try_fold(automaton.start, |state, byte| automaton.next(state, *byte, budget))?;
        automaton.accepts(end)
    }

    fn automaton(&self, budget: &mut Budget) -> Result<&Automaton, Unknown> {
        if let Some(automaton) = self.automaton.get() {
            return Ok(automaton);
        }
        let automaton = Automaton::new(&pattern(&self.text)).ok_or_else(Unknown::too_complex)?;
        budget.spend(automaton.dfa.get_nfa().memory_usage())?;
        Ok(self.automaton.get_or_init(|| automaton))
    }
}

/// A regular expression for the whole texts that a string match accepts.
fn pattern(text: &Text) -> String {
    const ANY: &str = "(?s:.*)";
    let (before, after) = match text.form {
        Form::Regex => return text.value.clone(),
        Form::Exact => ("", ""),
        Form::Prefix => ("", ANY),
        Form::Suffix => (ANY, ""),
        Form::Contains => (ANY, ANY),
    };
    let literal: String = text.value.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("{}{before}{literal}{after}", if text.ignore_case { "(?i)" } else { "" })
}

impl Automaton {
    fn new(pattern: &str) -> Option<Self> {
        // Clearing a full cache would invalidate the states that a search holds, so it has to be an error.
        let config = DFA::config().match_kind(MatchKind::All).minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder()
            .configure(config)
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .thompson(thompson::Config::new().utf8(false))
            .build(pattern)
            .ok()?;
        let mut cache = dfa.create_cache();
        let start = dfa.start_state(&mut cache, &start::Config::new().anchored(Anchored::Yes)).ok()?;
        Some(Self { dfa, cache: RefCell::new(cache), start })
    }

    fn next(&self, state: LazyStateID, byte: u8, budget: &mut Budget) -> Result<LazyStateID, Unknown> {
        let cache = &mut self.cache.borrow_mut();
        let before = cache.memory_usage();
        let next = self.dfa.next_state(cache, state, byte).map_err(|_| Unknown::too_complex())?;
        // A new state costs as many steps as it has bytes, so that the budget bounds memory too.
        budget.spend(1 + cache.memory_usage().saturating_sub(before))?;
        Ok(next)
    }

    /// Whether the automaton accepts a text that ends in this state.
    fn accepts(&self, state: LazyStateID) -> Result<bool, Unknown> {
        let end = self.dfa.next_eoi_state(&mut self.cache.borrow_mut(), state);
        end.map(|end| end.is_match()).map_err(|_| Unknown::too_complex())
    }
}

/// The shortest text for which each matcher has the wanted result, by a breadth-first search in the product of their
/// automata. The text consists of bytes of `alphabet`, of which earlier ones are preferred.
///
/// Returns `None` if no such text exists. Fails if the search exceeds `budget` or `STATES_MAX`.
pub(super) fn shortest(
    wanted: &[(&Matcher, bool)],
    alphabet: impl Iterator<Item = u8>,
    budget: &mut Budget,
) -> Result<Option<Vec<u8>>, Unknown> {
    let automata = wanted.iter().map(|(matcher, matches)| Ok((matcher.automaton(budget)?, *matches)));
    let automata = automata.collect::<Result<Vec<_>, Unknown>>()?;
    let alphabet = distinct(&automata, alphabet);
    budget.spend(256 * automata.len())?;

    // Each queue entry has the state of every automaton, and the text that leads to these states.
    let start: Vec<LazyStateID> = automata.iter().map(|(automaton, _)| automaton.start).collect();
    let mut seen = BTreeSet::from([start.clone()]);
    let mut queue = VecDeque::from([(start, Vec::new())]);
    while let Some((states, text)) = queue.pop_front() {
        let mut is_wanted = true;
        for ((automaton, matches), state) in automata.iter().zip(&states) {
            is_wanted = is_wanted && automaton.accepts(*state)? == *matches;
        }
        if is_wanted {
            return Ok(Some(text));
        }

        for byte in &alphabet {
            if let Some(next) = step(&automata, &states, *byte, budget)?
                && !seen.contains(&next)
            {
                budget.spend(text.len())?;
                seen.insert(next.clone());
                queue.push_back((next, [text.as_slice(), &[*byte]].concat()));
            }
        }
        if seen.len() > STATES_MAX {
            return Err(Unknown::too_complex());
        }
    }
    Ok(None)
}

/// The first byte of each class of bytes that none of the automata distinguishes.
fn distinct(automata: &[(&Automaton, bool)], alphabet: impl Iterator<Item = u8>) -> Vec<u8> {
    // The classes of an automaton are ranges with ascending numbers, so their sum differs if one of them does.
    let class =
        |byte| automata.iter().map(|(automaton, _)| usize::from(automaton.dfa.byte_classes().get(byte))).sum::<usize>();
    let mut seen = BTreeSet::new();
    alphabet.filter(|byte| seen.insert(class(*byte))).collect()
}

/// The states after one more byte; `None` if an automaton that has to accept the text no longer can.
fn step(
    automata: &[(&Automaton, bool)],
    states: &[LazyStateID],
    byte: u8,
    budget: &mut Budget,
) -> Result<Option<Vec<LazyStateID>>, Unknown> {
    let mut next = Vec::new();
    for ((automaton, matches), state) in automata.iter().zip(states) {
        let state = automaton.next(*state, byte, budget)?;
        if *matches && state.is_dead() {
            return Ok(None);
        }
        next.push(state);
    }
    Ok(Some(next))
}
