//! Lets a systemd unit own a service.
//!
//! systemd gives a unit a new cgroup at each start, so a rule for that cgroup would miss the first connections. A drop-in
//! therefore puts the unit into a slice of its own, which outlasts it. Until the next start, rules match its present cgroup.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use weft_base::secret_file::{self, Durability};
use weft_client::failure::{Context, Failure};

use super::settings::{Settings, cgroup_path};
use crate::nftables::run;

const UNITS_DIR: &str = "/etc/systemd/system";

/// Drop-ins apply in the order of their names, and the last `Slice=` counts.
const DROP_IN: &str = "zz-weft-transparent.conf";

/// systemd's limit for the name of a unit or slice.
const NAME_MAX: usize = 255;

/// Whether this is the name of a service unit or of an instance of a template.
pub fn is_unit_name(unit: &str) -> bool {
    let Some(stem) = unit.strip_suffix(".service") else { return false };
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.:@\\".contains(character);
    stem.starts_with(char::is_alphanumeric) && !stem.ends_with('@') && stem.chars().all(is_allowed)
}

/// Gives each unit that owns a service its drop-in, and removes those of other units. No unit is restarted.
pub fn sync_drop_ins(settings: &Settings) -> Result<(), Failure> {
    let wanted = Vec::from_iter(settings.service.values().filter_map(|owner| owner.unit.as_deref()));
    let mut added = Vec::new();
    for &unit in wanted.iter().filter(|unit| slice_of(unit).is_none()) {
        added.push((unit, choose_slice(unit).context(unit)?));
    }

    let mut has_changed = !added.is_empty();
    for (unit, slice) in added {
        write_drop_in(unit, &slice).context(drop_in_dir(unit).display())?;
    }
    for entry in fs::read_dir(UNITS_DIR).into_iter().flatten().flatten() {
        let dir = entry.path();
        if dir.join(DROP_IN).exists() && !wanted.iter().any(|unit| drop_in_dir(unit) == dir) {
            fs::remove_file(dir.join(DROP_IN)).context(dir.display())?;
            // This fails if the unit has other drop-ins.
            let _ = fs::remove_dir(dir);
            has_changed = true;
        }
    }

    if has_changed {
        run(Command::new("systemctl").arg("daemon-reload"), "")?;
    }
    Ok(())
}

/// The slice in a unit's drop-in.
pub(super) fn slice_of(unit: &str) -> Option<String> {
    let text = fs::read_to_string(drop_in_dir(unit).join(DROP_IN)).ok()?;
    text.lines().find_map(|line| line.strip_prefix("Slice=")).map(str::to_owned)
}

fn choose_slice(unit: &str) -> Result<String, Failure> {
    let shown = run(Command::new("systemctl").args(["show", "--property=Id,LoadState,Slice", unit]), "")?;
    let property = |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();

    if property("LoadState=") != "loaded" {
        return Err(Failure::new("systemd has no such unit"));
    }
    if property("Id=") != unit {
        return Err(Failure::new(format!("this is an alias: name {} instead", property("Id="))));
    }
    own_slice(unit, property("Slice=")).ok_or_else(|| Failure::new("its name is too long: use a slice as the owner"))
}

/// A slice for this unit alone. It is inside `parent`, whose limits therefore still apply.
fn own_slice(unit: &str, parent: &str) -> Option<String> {
    let mut name = "weft_".to_owned();
    for byte in unit.strip_suffix(".service")?.bytes() {
        // A dash would begin another level.
        name += &if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("_{byte:02x}") };
    }

    let slice = match parent.strip_suffix(".slice")? {
        "-" => format!("{name}.slice"),
        parent => format!("{parent}-{name}.slice"),
    };
    (slice.len() <= NAME_MAX && cgroup_path(&slice).is_some()).then_some(slice)
}

fn write_drop_in(unit: &str, slice: &str) -> io::Result<()> {
    let file = drop_in_dir(unit).join(DROP_IN);
    let text = format!("# `weft transparent disable` removes this file.\n[Service]\nSlice={slice}\n");

    fs::create_dir_all(drop_in_dir(unit))?;
    secret_file::replace(&file, text.as_bytes(), Durability::Synced)?;
    fs::set_permissions(file, Permissions::from_mode(0o644))
}

fn drop_in_dir(unit: &str) -> PathBuf {
    Path::new(UNITS_DIR).join(format!("{unit}.d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unit_gets_a_slice_inside_its_present_one() {
        for (unit, parent, slice) in [
            ("a-b.service", "system.slice", "system-weft_a_2db.slice"),
            ("a_2db.service", "system.slice", "system-weft_a_5f2db.slice"),
            ("pg@1.service", "system-pg.slice", "system-pg-weft_pg_401.slice"),
            ("a.service", "-.slice", "weft_a.slice"),
        ] {
            assert!(is_unit_name(unit));
            assert_eq!(own_slice(unit, parent).as_deref(), Some(slice));
        }
        for invalid in ["a", ".service", "-a.service", "a/../b.service", "pg@.service", "a*.service", "a\".service"] {
            assert!(!is_unit_name(invalid), "{invalid}");
        }
    }
}
