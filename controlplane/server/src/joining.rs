//! What a server's configuration says about joining a cluster.

use weft_membership::formation::Rejoin;
use weft_settings::Config;

/// Whether this server forms a cluster alone, without waiting for others.
pub(crate) fn is_alone(config: &Config) -> bool {
    config.cluster.expect == 1 && config.cluster.retry_join.is_empty()
}

/// How this server treats a data directory that the cluster has refused.
pub(crate) fn rejoin(config: &Config) -> Rejoin {
    if config.cluster.rejoin_as_new { Rejoin::AsNew } else { Rejoin::No }
}
