//! Replaces the Services in a resource by their accounts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{DEFAULT, explicit, qualify, split};

use super::accounts::{Account, Accounts, Remembered};
use super::fields::{self, Field, Role, as_items, text};
use super::{destination_namespace, in_item, named_services, subject};
use crate::config::conditions::Fault;
use crate::config::subsets;
use crate::kubernetes::{Key, Object};
use crate::settings::Settings;

/// The reasons of `Synced: False`.
pub(in crate::config) const SHARED: &str = "SharedAccount";
pub(in crate::config) const UNRESOLVED: &str = "UnresolvedService";

/// The most items that a list may grow to, and the most accounts of a resource's subject.
const ITEMS_MAX: usize = 4096;
const SUBJECTS_MAX: usize = 32;

/// A resource without names of Services.
#[derive(Default)]
pub(in crate::config) struct Rewritten {
    pub(in crate::config) specs: Vec<Spec>,
    /// The accounts that need a subset for the pods of a Service.
    pub(in crate::config) subsets: BTreeSet<(String, Key)>,
    /// Why a part of the resource is left out.
    pub(in crate::config) omission: Option<Fault>,
    pub(in crate::config) warnings: BTreeSet<String>,
    pub(in crate::config) services: Vec<Remembered>,
}

/// The spec of one config entry.
pub(in crate::config) struct Spec {
    pub(in crate::config) fields: Value,
    /// Whether the entry would also configure other pods. It is not created then, but an existing one stays.
    pub(in crate::config) only_updates: bool,
}

/// `mirror` is the resource's namespace in the mesh.
///
/// # Errors
/// A name is invalid, or calls should go to a Service that no identity or subset stands for.
pub(in crate::config) fn rewrite(
    settings: &Settings,
    accounts: &Accounts,
    kind: Kind,
    resource: &Object,
    mirror: &str,
) -> Result<Rewritten, Fault> {
    let named = named_services(kind, resource).map_err(Fault::with("Invalid"))?;
    let mut result = Rewritten::default();
    if named.is_empty() {
        result.specs.push(Spec { fields: resource.spec.clone(), only_updates: false });
        return Ok(result);
    }

    for service in &named {
        let behind = accounts.behind(resource, service);
        result.warnings.extend(behind.absence.map(|why| format!("the Service {service} {why}")));
        let accounts = behind.accounts.into_iter().map(|account| account.name).collect();
        result.services.push(Remembered { name: service.to_string(), accounts });
    }

    let mut rewriter = Rewriter { settings, accounts, kind, resource, mirror, subject: None, result };
    let Some(service) = subject(kind, resource).map_err(Fault::with("Invalid"))? else {
        rewriter.add_spec()?;
        return Ok(rewriter.result);
    };

    let subjects = accounts.behind(resource, &service).accounts;
    let most = if kind == Kind::Canary { 1 } else { SUBJECTS_MAX };
    if subjects.len() > most {
        return Err(unresolved(&service, &format!("has {} accounts, and this kind allows {most}", subjects.len())));
    }
    for account in subjects {
        rewriter.subject = Some((service.clone(), account));
        rewriter.add_spec()?;
    }
    Ok(rewriter.result)
}

struct Rewriter<'a> {
    settings: &'a Settings,
    accounts: &'a Accounts,
    kind: Kind,
    resource: &'a Object,
    mirror: &'a str,
    /// The Service that the resource is about, with the account whose spec is being written.
    subject: Option<(Key, Account)>,
    result: Rewritten,
}

impl Rewriter<'_> {
    fn add_spec(&mut self) -> Result<(), Fault> {
        let mut spec = Spec { fields: self.resource.spec.clone(), only_updates: false };
        for field in fields::of(self.kind) {
            for place in field.places(&mut spec.fields) {
                if matches!(field.role, Role::Target | Role::WholeTarget | Role::Version) {
                    as_items(place).iter_mut().try_for_each(|item| self.rewrite_target(field, item))?;
                } else if let Value::Array(items) = place {
                    *items = self.rewrite_list(field, items)?;
                }
            }
        }

        // A resolver is invalid without the subsets of its own service to which it leads.
        for (account, service) in &self.result.subsets {
            if self.kind == Kind::ServiceResolver
                && *account == self.own_name()
                && let subsets @ (Value::Null | Value::Object(_)) = &mut spec.fields["subsets"]
            {
                subsets[subsets::name_for(self.settings, service)] =
                    json!({"filter": subsets::filter_for(self.settings, service)});
            }
        }

        match self.subject.clone() {
            None => {}
            Some((_, account)) if self.kind == Kind::ServiceIntentions => {
                let destination = &mut spec.fields["destination"];
                destination["name"] = json!(explicit(&account.name));
                if destination_namespace(self.resource).is_some() {
                    destination["namespace"] = json!(split(&account.name).0);
                }
            }
            Some((service, account)) => {
                spec.fields["name"] = json!(explicit(&account.name));
                // Egress rules concern the pods that only make calls, too.
                let opens_egress =
                    account.has_other_pods && text(&spec.fields, "outside").eq_ignore_ascii_case("allow");
                if !account.is_same_destination() || opens_egress {
                    self.omit(&service, &account);
                    if self.kind == Kind::NetworkIntentions {
                        return Ok(());
                    }
                    remove_openings(&mut spec.fields);
                    spec.only_updates = !restricts_calls(&spec.fields);
                }
            }
        }
        self.result.specs.push(spec);
        Ok(())
    }

    /// Repeats each item that names a Service for each of its accounts.
    fn rewrite_list(&mut self, field: &Field, written: &[Value]) -> Result<Vec<Value>, Fault> {
        let mut items = Vec::new();
        for item in written {
            let Some(service) = in_item(self.resource, field, item).map_err(Fault::with("Invalid"))? else {
                items.push(item.clone());
                continue;
            };
            for account in self.accounts.behind(self.resource, &service).accounts {
                let mut item = item.clone();
                field.rename(&mut item, &explicit(&account.name));
                items.extend(
                    self.for_account(field.role, item, &service, &account).filter(|item| !items.contains(item)),
                );
            }
            if items.len() > ITEMS_MAX {
                return Err(Fault::new(
                    "Invalid",
                    format!("spec.{}: stands for more than {ITEMS_MAX} items", field.path),
                ));
            }
        }

        if field.role == Role::Source {
            items = self.strictest(items);
            if let Some((service, account)) = self.subject.clone()
                && !account.is_same_destination()
            {
                items = items.into_iter().filter_map(|source| self.only_denying(source, &service, &account)).collect();
            }
        }

        // No pod can have an identity with the prefix, so such an item matches nothing.
        if field.needs_item
            && items.is_empty()
            && let Some(first) = written.first()
        {
            let nobody = json!({"name": "svc:none", "action": "deny"});
            items.push(if field.role == Role::Source { nobody } else { first.clone() });
        }
        Ok(items)
    }

    /// The part of an item that may apply to an account.
    fn for_account(&mut self, role: Role, item: Value, service: &Key, account: &Account) -> Option<Value> {
        let is_exact = if role == Role::Exposed { account.is_same_destination() } else { !account.has_other_pods };
        if is_exact {
            Some(item)
        } else if role == Role::Source {
            self.only_denying(item, service, account)
        } else if role == Role::Limit {
            self.warn_of_others(service, account);
            Some(item)
        } else {
            self.omit(service, account);
            None
        }
    }

    fn only_denying(&mut self, mut source: Value, service: &Key, account: &Account) -> Option<Value> {
        if text(&source, "action") == "deny" {
            self.warn_of_others(service, account);
            return Some(source);
        }

        self.omit(service, account);
        // Without its source, a caller could pass a wider rule that has neither permissions nor JWTs.
        if text(&source, "action") == "allow" && self.resource.spec["jwt"].is_null() {
            return None;
        }
        deny(&mut source);
        Some(source)
    }

    /// Merges the sources that have turned out to be the same caller.
    fn strictest(&mut self, sources: Vec<Value>) -> Vec<Value> {
        let inherited = match (text(&self.resource.spec["destination"], "namespace"), &self.subject) {
            ("", _) => self.mirror,
            (WILDCARD, _) => DEFAULT,
            (_, Some((_, account))) => split(&account.name).0,
            (chosen, None) => chosen,
        };

        let mut by_caller = BTreeMap::<(String, String), Value>::new();
        for source in sources {
            let beside = text(&source, "namespace");
            let name = qualify(if beside.is_empty() { inherited } else { beside }, text(&source, "name"));
            let caller = (name.clone(), text(&source, "peer").to_owned());
            let kept = by_caller.entry(caller).or_insert_with(|| source.clone());
            if ["action", "permissions", "audit"].into_iter().all(|key| kept[key] == source[key]) {
                continue;
            }

            self.result.warnings.insert(format!("several sources stand for {name}, so the strictest rule applies"));
            // An audited rule is not enforced, and two lists of permissions cannot be combined.
            let strictness = |source: &Value| (source["audit"] != true, text(source, "action") != "allow");
            if strictness(&source) > strictness(kept) {
                *kept = source;
            } else if strictness(&source) == strictness(kept) && text(kept, "action") != "allow" {
                deny(kept);
            }
        }
        by_caller.into_values().collect()
    }

    /// Makes an item lead to the pods of the Service that it names, and to no others.
    fn rewrite_target(&mut self, field: &Field, item: &mut Value) -> Result<(), Fault> {
        let Some(service) = in_item(self.resource, field, item).map_err(Fault::with("Invalid"))? else { return Ok(()) };
        let behind = self.accounts.behind(self.resource, &service);
        let account = match (&self.subject, &behind.accounts[..]) {
            (Some((own, account)), _) if *own == service => {
                Account { name: account.name.clone(), ..Account::default() }
            }
            (_, [only]) => only.clone(),
            (_, []) => return Err(unresolved(&service, behind.absence.unwrap_or_default())),
            (_, _) => return Err(unresolved(&service, "has pods of several accounts: name one, or use an HTTPRoute")),
        };

        let own = self.own_name();
        let is_version = field.role == Role::Version;
        if is_version && split(&account.name).0 != split(&own).0 {
            return Err(unresolved(&service, "is not in the namespace of the canary"));
        }

        let is_own_version = is_version && account.name == own;
        if account.is_same_destination() && !is_own_version {
            let name = if is_version { split(&account.name).1.to_owned() } else { explicit(&account.name) };
            field.rename(item, &name);
            return Ok(());
        }

        let takes_subset = is_own_version || (field.role == Role::Target && text(item, "serviceSubset").is_empty());
        if !takes_subset || account.has_other_ports {
            return Err(shared(&service, &account));
        }
        let subset = subsets::name_for(self.settings, &service);
        if is_version {
            field.rename(item, &subset);
        } else {
            field.rename(item, &explicit(&account.name));
            item["serviceSubset"] = json!(subset);
        }
        self.result.subsets.insert((account.name, service));
        Ok(())
    }

    /// The full name of the entry that is being written.
    fn own_name(&self) -> String {
        match (&self.subject, text(&self.resource.spec, "name")) {
            (Some((_, account)), _) => account.name.clone(),
            (None, "") => qualify(self.mirror, self.resource.name()),
            (None, name) => qualify(self.mirror, name),
        }
    }

    fn omit(&mut self, service: &Key, account: &Account) {
        self.result.omission.get_or_insert_with(|| shared(service, account));
    }

    fn warn_of_others(&mut self, service: &Key, account: &Account) {
        let name = &account.name;
        self.result
            .warnings
            .insert(format!("the rules for the Service {service} apply to all pods and ports of {name}"));
    }
}

fn shared(service: &Key, account: &Account) -> Fault {
    let name = &account.name;
    let others = if account.has_other_pods { "pods" } else { "ports" };
    let why = format!(
        "the account {name} also has {others} outside the Service {service}, so rules that allow or route calls are left \
         out, as are new defaults without extAuthz, strict mode or \"outside: deny\". The rest applies to the whole \
         account: write {name} to include everything, or give the Service's pods their own account"
    );
    Fault::new(SHARED, why)
}

fn unresolved(service: &Key, why: &str) -> Fault {
    Fault::new(UNRESOLVED, format!("the Service {service} {why}"))
}

fn deny(source: &mut Value) {
    if let Some(fields) = source.as_object_mut() {
        fields.shift_remove("permissions");
        fields.insert("action".to_owned(), json!("deny"));
    }
}

/// Whether these are defaults that deny calls, which must not be left out.
fn restricts_calls(spec: &Value) -> bool {
    !spec["extAuthz"].is_null() || spec["mutualTLSMode"] == "strict" || spec["outside"] == "deny"
}

/// Removes the settings of a ServiceDefaults that let more calls pass.
fn remove_openings(spec: &mut Value) {
    let Some(fields) = spec.as_object_mut() else { return };
    fields.retain(|key, value| match key.as_str() {
        "expose" => false,
        "mutualTLSMode" => *value == "strict",
        "outside" => *value == "deny",
        _ => true,
    });
}
