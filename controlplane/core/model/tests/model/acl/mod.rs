//! Tests of ACL rules, of the objects that carry them, and of the decisions that follow from them.

mod auth_methods;
mod decisions;
mod enterprise;
mod identities;
mod levels;
mod machines;
mod policies;
mod syntax;
mod templates;
mod tokens;

use weft_model::acl::{Identities, Rules, ServiceIdentity, TemplatedPolicy};

fn rules(text: &str) -> Rules {
    Rules::parse(text).unwrap()
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().copied().map(str::to_owned).collect()
}

fn service(name: &str, datacenters: &[&str]) -> Identities {
    let identity = ServiceIdentity { service: name.into(), datacenters: strings(datacenters) };
    Identities { services: vec![identity], ..Identities::default() }
}

fn templated(template: &str, name: &str, datacenters: &[&str]) -> Identities {
    let policy = TemplatedPolicy { template: template.into(), name: name.into(), datacenters: strings(datacenters) };
    Identities { templates: vec![policy], ..Identities::default() }
}
