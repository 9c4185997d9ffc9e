//! The orders in which registrations and the steps of a sync can reach the local state.
#![allow(clippy::unwrap_used)]

use super::*;

fn node() -> Node {
    Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() }
}

fn tagged(tag: &str) -> Service {
    Service {
        id: "pg".into(),
        name: "pg".into(),
        tags: vec![tag.into()],
        enable_tag_override: true,
        ..Service::default()
    }
}

async fn register(local: &LocalState, service: Service) {
    let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
    let registration = Registration { node: node(), services, ..Registration::default() };
    local.store.propose(Command::Register(Box::new(registration))).await.unwrap();
}

/// A local state with the service `pg`, whose tag `replica` has reached the catalog.
async fn synced() -> LocalState {
    let files = RegistrationFiles::open(None).unwrap();
    let (local, writer) = LocalStateWriter::open(&node(), files, Tokens::default()).unwrap();
    weft_tasks::spawn(writer.run());

    register(&local, tagged("replica")).await;
    let index = local.read().await.unwrap().index;
    local.confirm_tags(vec!["pg".into()], index).await;
    local
}

#[tokio::test]
async fn a_refused_registration_leaves_no_token() {
    let tokens = Tokens::default();
    let files = RegistrationFiles::open(None).unwrap();
    let (local, writer) = LocalStateWriter::open(&node(), files, tokens.clone()).unwrap();
    weft_tasks::spawn(writer.run());

    let check = weft_model::health::Check {
        node: node().name,
        id: "alive".into(),
        service_id: "missing".into(),
        name: "alive".into(),
        status: weft_model::health::CheckStatus::Passing,
        notes: String::new(),
        output: String::new(),
        service_name: "missing".into(),
        service_tags: Vec::new(),
        kind: "ttl".into(),
        definition: Default::default(),
        definition_public: false,
    };
    let registration = Registration { node: node(), checks: vec![check], ..Registration::default() };
    tokens.record(&registration, &"secret".into());
    assert_eq!(tokens.registered.lock().len(), 1);

    local.store.propose(Command::Register(Box::new(registration))).await.unwrap_err();
    assert!(tokens.registered.lock().is_empty());
}

#[tokio::test]
async fn an_adoption_changes_only_the_tags_and_is_not_written_back() {
    let local = synced().await;
    local.adopt_tags(vec![Service { port: 1, ..tagged("theirs") }]).await;

    let state = local.read().await.unwrap();
    assert_eq!(*state.services["pg"], tagged("theirs"));
    assert!(state.pending_tags.is_empty());
}

#[tokio::test]
async fn a_late_adoption_does_not_undo_a_registration() {
    for service in [tagged("primary"), tagged("replica"), Service { enable_tag_override: false, ..tagged("own") }] {
        let local = synced().await;
        register(&local, service.clone()).await;
        local.adopt_tags(vec![tagged("theirs")]).await;
        assert_eq!(*local.read().await.unwrap().services["pg"], service);
    }
}

#[tokio::test]
async fn a_patch_overrides_the_tags_of_the_catalog_only_if_it_changes_them() {
    for (patched, expected) in [("replica", "theirs"), ("primary", "primary")] {
        let local = synced().await;
        let stored = StateView::new(&local.store.current()).service(&node().name, &"pg".into()).unwrap();
        let service = Service { port: 1, ..tagged(patched) };
        let services = vec![ServiceRegistration { service, cas: Some(stored.modify_index), ..Default::default() }];
        let patch = Command::Register(Box::new(Registration { node: node(), services, ..Registration::default() }));
        local.store.propose(patch.clone()).await.unwrap();
        local.adopt_tags(vec![tagged("theirs")]).await;

        local.store.propose(patch).await.expect_err("the instance has changed");
        assert_eq!(*local.read().await.unwrap().services["pg"], Service { port: 1, ..tagged(expected) });
    }
}

#[tokio::test]
async fn a_late_adoption_does_not_undo_a_deregistration() {
    let local = synced().await;
    local.store.propose(Command::Deregister { node: node().name, target: Target::Service("pg".into()) }).await.unwrap();
    local.adopt_tags(vec![tagged("theirs")]).await;
    assert!(local.read().await.unwrap().services.is_empty());
}

#[tokio::test]
async fn a_registration_during_a_sync_stays_pending() {
    let local = synced().await;
    register(&local, tagged("primary")).await;
    let index = local.read().await.unwrap().index;

    register(&local, tagged("replica")).await;
    local.confirm_tags(vec!["pg".into()], index).await;
    assert!(local.read().await.unwrap().pending_tags.contains("pg"));
}

#[tokio::test]
async fn a_write_drops_the_names_that_were_deregistered_long_ago() {
    let files = RegistrationFiles::open(None).unwrap();
    let (local, mut writer) = LocalStateWriter::open(&node(), files, Tokens::default()).unwrap();
    let services = vec![ServiceRegistration { service: tagged("old"), ..ServiceRegistration::default() }];
    for command in [
        Command::Register(Box::new(Registration { node: node(), services, ..Registration::default() })),
        Command::Deregister { node: node().name, target: Target::Service("pg".into()) },
        Command::Prune,
    ] {
        writer.sequence += 1;
        let long_ago = Envelope { at: weft_model::Timestamp(0), ..envelope(writer.sequence, command) };
        writer.state = Arc::new(apply(&writer.state, writer.sequence, &long_ago).state);
    }
    let topic = weft_model::Topic::Service("pg".into());
    assert_ne!(writer.state.touched_at(&topic), 0);

    weft_tasks::spawn(writer.run());
    register(&local, Service { id: "web".into(), name: "web".into(), ..Service::default() }).await;
    assert_eq!(local.store.current().touched_at(&topic), 0);
}
