//! Routes: manually assigned virtual IPs of services.

use super::task;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::MeshWrite;
use crate::route::Route;
use crate::route::Verb::Put;
use crate::v1::virtual_ip;

pub(super) const ROUTES: &[Route] =
    &[Route::act(Put, "/v1/internal/service-virtual-ip", MeshWrite, FullNames, task!(virtual_ip::assign))
        .body("VirtualIpRequest")
        .answers("VirtualIpAnswer")
        .about("Assign virtual IPs to a service, besides its automatic one; other services lose these IPs")];
