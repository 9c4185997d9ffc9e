//! The verification of peers outside the mesh. The expected results are those of RFC 5280.

mod chains;
mod crls;
mod peers;
mod pki;
