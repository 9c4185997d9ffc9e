//! The calls from one datacenter to another. Only their callers count them, so the called datacenter asks for the counts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weft_calls::ServersAsked;
use weft_model::{Datacenter, ServiceName};

use super::counts::Counts;
use super::merge::{self, Heard, Sum};
use super::table::{History, Question, Summary, Trends};

/// What all servers have counted about the calls to one other datacenter. Clients can read it, so it has nothing about
/// other edges than the selected ones.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Outgoing {
    pub(super) edges: Vec<OutgoingEdge>,
    pub(super) trends: Vec<Trends>,
    pub(super) points: Vec<BTreeMap<i64, Counts>>,
    /// Why counts are missing.
    pub(super) gap: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct OutgoingEdge {
    pub(super) from: ServiceName,
    pub(super) to: ServiceName,
    pub(super) sum: Sum,
    pub(super) heard: Heard,
}

impl Outgoing {
    pub(super) fn new(
        question: &Question,
        (answers, servers): (Vec<Summary>, ServersAsked),
        points: Vec<History>,
    ) -> Self {
        let (sums, heard) = merge::edges(question, &answers);
        if sums.iter().any(|((_, to), _)| Some(&to.datacenter) != question.datacenter.as_ref()) {
            return Self::missing("one of its servers runs an older version".to_owned());
        }

        let edges = sums.into_iter().map(|((from, to), sum)| {
            let heard = heard.get(from).copied().unwrap_or_default();
            OutgoingEdge { from: from.clone(), to: to.service.clone(), sum, heard }
        });

        let gap = if let Some(server) = servers.unreported.first() {
            Some(format!("its server {server} has not answered"))
        } else if answers.iter().any(|answer| answer.omitted > 0) {
            Some("its servers have no room for all pairs of services".to_owned())
        } else {
            None
        };

        Self {
            edges: edges.collect(),
            trends: answers.into_iter().map(|answer| answer.trends).collect(),
            points: points.into_iter().map(|history| history.points).collect(),
            gap,
        }
    }

    /// What the other datacenters have reported for a question.
    pub(super) fn of_others(question: &Question) -> BTreeMap<&Datacenter, Self> {
        let read =
            |report| weft_codec::json::from_value(report).unwrap_or_else(|error| Self::missing(error.to_string()));
        let reports = question.query.incoming.reports.iter();
        reports
            .map(|(name, report)| (name, report.as_ref().map_or_else(|why| Self::missing(why.clone()), read)))
            .collect()
    }

    fn missing(reason: String) -> Self {
        Self { gap: Some(reason), ..Self::default() }
    }
}
