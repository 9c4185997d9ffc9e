//! The systemd units that `weft transparent enable` and `disable` switch between.

use std::process::Command;

use tokio::time::sleep;
use weft_client::failure::Failure;
use weft_launcher::nftables::run;
use weft_launcher::transparent::settings::ProxyProgram;

use super::SETTLING_TIME;

pub(super) const TRANSPARENT_UNIT: &str = "weft-transparent.service";
/// The unit that runs the sidecars of a machine that is not transparent.
pub(super) const PROXIES_UNIT: &str = "weft-proxies.service";
/// This file exists if `enable` has disabled [`PROXIES_UNIT`], so that `disable` brings it back.
pub(super) const HAD_PROXIES_UNIT: &str = "/var/lib/weft-transparent/had-weft-proxies";

pub(super) fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    run(Command::new("systemctl").args(arguments), "")?;
    Ok(())
}

pub(super) fn reload_agent() -> Result<(), Failure> {
    systemctl(&["reload", "weft.service"])
}

/// Enables and starts the unit `next` in place of `previous`.
pub(super) async fn replace_unit(previous: &str, next: &str, proxy: ProxyProgram) -> Result<(), Failure> {
    // Built-in proxies can take over the ports of running ones, so both units run for a moment although they conflict.
    if proxy == ProxyProgram::Weft && systemctl(&["is-active", "--quiet", previous]).is_ok() {
        systemctl(&["start", "--job-mode=ignore-dependencies", next])?;
        sleep(SETTLING_TIME).await;
        systemctl(&["stop", previous])?;
    }
    systemctl(&["enable", "--quiet", "--now", next])
}
