//! Recognizes snapshots of Consul, and prints what a restore does with their records.

use std::io::{self, BufReader, Write};
use std::path::Path;

use weft_client::failure::{Context, Failure};
use weft_snapshot::archive::{Meta, STATE_MAX_BYTES, unpack};
use weft_snapshot::consul::is_consul;
use weft_snapshot::consul::report::{Report, Treatment};

use super::open;
use crate::output;

const FAILED: &str = "Error verifying snapshot";

/// Whether a file is a snapshot of Consul, of any size.
pub(super) fn is_of_consul(path: &Path) -> bool {
    path.is_file() && unpacked(path).is_ok_and(|(_, state)| state.is_some())
}

fn unpacked(path: &Path) -> Result<(Meta, Option<Vec<u8>>), Failure> {
    let mut state = ConsulState(Vec::new());
    let meta = unpack(BufReader::new(open(path)?), &mut state, u64::MAX).context(FAILED)?.meta;
    let state = Some(state.0).filter(|state| !meta.sealed && is_consul(state));
    Ok((meta, state))
}

/// Verifies a snapshot file. Returns its metadata, and its state if that is Consul's.
pub(super) fn read(path: &Path) -> Result<(Meta, Option<Vec<u8>>), Failure> {
    let (meta, state) = unpacked(path)?;
    if state.is_some() && meta.size > STATE_MAX_BYTES {
        return Err(Failure::new(format!(
            "{FAILED}: the state has {} bytes, the limit is {STATE_MAX_BYTES}",
            meta.size
        )));
    }
    Ok((meta, state))
}

/// Keeps a state of Consul up to the size limit, and only the beginning of any other state.
struct ConsulState(Vec<u8>);

impl Write for ConsulState {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.is_empty() || (is_consul(&self.0) && (self.0.len() + bytes.len()) as u64 <= STATE_MAX_BYTES) {
            self.0.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn text(report: &Report) -> String {
    let headings = [
        (Treatment::Taken, "Taken"),
        (Treatment::Changed, "Changed"),
        (Treatment::LeftOut, "Left out"),
        (Treatment::Lost, "Lost"),
    ];
    let mut lines = Vec::new();
    for (treatment, heading) in headings.into_iter().filter(|(treatment, _)| report.count(*treatment) > 0) {
        lines.push(format!("{heading}:\n"));
        for row in report.with(treatment) {
            lines.push(format!("{:>7}  {}\n", row.count, output::printable(&row.to_string())));
        }
    }
    lines.concat()
}
