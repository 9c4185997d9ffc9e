//! `troubleshoot`, `explain`, `edges`, `stat`, `lint` and notices agree with real calls to another datacenter, to a peer and
//! through all kinds of gateways.

mod site;
mod world;

use futures::future::join_all;
use serde_json::{Value, json};
use weft_testkit::{SECOND, call_once, until_ok};

use site::Site;
use world::{CALLS, World, allow, export};

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_are_right_about_working_paths() {
    let world = World::start().await;
    working_paths(&world).await;
    limited_tokens(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; make nightly runs it"]
async fn the_commands_are_right_about_working_and_broken_paths() {
    let mut world = World::start().await;
    working_paths(&world).await;
    limited_tokens(&world).await;
    wrong_settings(&world).await;
    refused_calls(&world).await;
    dead_instances_and_gateways(&world).await;
    missing_exports(&world).await;
    world.dc2.server.kill();
    world.px.server.kill();
    silent_clusters(&world).await;
}

async fn working_paths(world: &World) {
    let World { dc1, dc2, .. } = world;
    join_all(CALLS[..10].iter().map(|(call, end)| {
        world.works(call, if end.contains("peer") { "whose intentions are not known here" } else { "by intention" })
    }))
    .await;
    dc1.shows(
        "explain web api",
        &["in force on 1 of 1 proxies of api in dc2", "through local mesh gateways", "!nowhere"],
    )
    .await;
    dc1.shows(
        "explain edge far-ext",
        &["1 of 1 instances healthy behind 1 of 1 terminating gateways", "!has no", "!\nrule "],
    )
    .await;
    dc1.shows("explain edge far-pay", &["not known for pay at peer px", "!default policy"]).await;
    dc1.shows("explain back px/pay", &["not known pay is a service of the peer px", "of 0 of 1 sidecars"]).await;
    dc1.shows("explain web api --to-datacenter dc1", &["0 of 0 instances"]).await;
    dc1.shows("explain px/shop back", &["allowed by intention px/shop => back", "1 of 1 instances healthy"]).await;
    dc2.shows("explain web api", &["web has no proxy in dc2"]).await;
    dc2.shows("explain web api --datacenter dc1", &["allowed by", "proxies of api in dc2"]).await;
    for (site, proxy, upstream) in [(dc2, "gateway", "api"), (dc2, "exit", "ext"), (dc1, "gateway", "*")] {
        site.shows(
            &format!("troubleshoot proxy --proxy-id {proxy} --upstream {upstream}"),
            &["✓ Healthy endpoints", "!✕"],
        )
        .await;
    }
    dc1.shows("edges", &["\ngateway back - ", "(forwarded)", "(not known)", "!back.default", "!are not known"]).await;
    dc1.shows("stat back", &["Requests of peers to back are not known", "!need the protocol"]).await;
    dc2.shows("edges --to api", &["web in dc1 api", "edge in dc1 api", "web → api"]).await;
    dc2.shows("edges --remembered --to api", &["web in dc1 api", "web → api", "!gateway", "!may be missing"]).await;
    dc2.refuses("intention create --deny --replace --keep-callers web api", "web -> api in dc2: this change").await;
    dc2.shows("stat api ext", &["ms", "!need the protocol"]).await;
    let sent = dc1.until("/v1/weft/edges?to=api", |_| true).await["Total"]["Requests"].as_u64();
    dc2.until("/v1/weft/edges?to=api", |all| all["Services"][0]["Requests"].as_u64() >= sent.max(Some(3))).await;
    for site in [dc2, &world.px] {
        site.shows("lint", &["!warning", "!not-checked"]).await;
    }
    dc1.until("/v1/weft/links", |all| {
        [&all["Datacenters"][1], &all["Peers"][0]].iter().all(|other| {
            other["LagMs"].is_u64() && other["Gateways"][0]["Healthy"] == true && other["Trust"]["Trusted"] == true
        })
    })
    .await;

    // An API gateway ignores the router, and a peer obeys it.
    let route = json!({"Match": {"HTTP": {"PathExact": "/"}}, "Respond": {"Status": 418}});
    dc1.configure("service-router", "back", json!({"Routes": [route]})).await;
    world.until_status("shop back", |status| status == 418).await;
    world.until_status("edge back", |status| status == 200).await;
    dc1.shows("explain edge back --path /", &["allowed by", "!418"]).await;
    dc1.shows("explain px/shop back --path /", &["fails the proxy of shop answers 418"]).await;
    world.px.shows("explain shop back --path /", &["fails the proxy of shop answers 418"]).await;
    dc1.shows("config delete --kind service-router --name back", &[]).await;
}

/// The other datacenter tells only what the caller's token may read there.
async fn limited_tokens(World { dc1, dc2, .. }: &World) {
    let local = dc1.token(json!({"Local": true, "ServiceIdentities": [{"ServiceName": "web"}]})).await;
    let scoped = dc1.token(json!({"ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}]})).await;
    for (token, why) in [(local, "the token is valid only in dc1"), (scoped, "lacks permission")] {
        dc1.shows(&format!("explain web api --token {token}"), &["not known dc2 has not told", why, "!proxies of api"])
            .await;
        dc1.shows(&format!("lint --token {token}"), &["[not-checked] datacenter dc2", "!unknown-service"]).await;
    }
    dc2.put("/v1/acl/policy", json!({"Name": "db", "Rules": "service \"db\" { policy = \"read\" }"})).await;
    let token = dc2.token(json!({"Policies": [{"Name": "db"}]})).await;
    dc2.shows(&format!("edges --token {token}"), &["web in dc1 db", "!api"]).await;
    dc2.shows(&format!("edges --remembered --token {token}"), &["web in dc1 db", "!api", "may be missing"]).await;
    let raw = dc1.server.get(&format!("/v1/weft/edges/outgoing?to-dc=dc2&token={token}")).await.to_string();
    assert!(raw.contains("\"db\"") && !raw.contains("api") && !raw.contains("door"), "{raw}");
}

async fn wrong_settings(world: &World) {
    let dc1 = &world.dc1;
    let findings = ["the target ghost is not registered in dc2", "datacenter \"dc9\" is unknown"];
    dc1.until_printed("lint", |_, text| {
        text.matches("warning").count() == 2 && findings.iter().all(|one| text.contains(one))
    })
    .await;
    allow(dc1, "*", &["web"]).await;
    world.fails(&["web ghost"], "ghost has no instance with a sidecar in dc2").await;
    world.fails(&["web locked"], "the terminating gateways in dc2 refuse calls to locked").await;
    dc1.shows("explain web lost", &["fails calls are sent to the unknown datacenter dc9"]).await;
    dc1.shows("troubleshoot proxy --proxy-id web --upstream lost", &["\"dc9\" is unknown", "!Add the upstream"]).await;
    allow(dc1, "*", &["wbe"]).await;
    dc1.shows("lint", &["the source wbe is not registered"]).await;
}

async fn refused_calls(world: &World) {
    let World { dc1, px, .. } = world;
    let permission =
        json!({"Action": "allow", "HTTP": {"PathPrefix": "/a", "Header": [{"Name": "x-a", "Exact": "b c&"}]}});
    let other = json!({"Action": "allow", "HTTP": {"Header": [{"Name": "x-a", "Exact": "b&"}]}});
    dc1.configure(
        "service-intentions",
        "api",
        json!({"Sources": [{"Name": "web", "Permissions": [permission, other]}]}),
    )
    .await;
    dc1.shows("explain web api --path /a --header x-a:b&", &["allowed by intention web => api, permission 1"]).await;
    dc1.shows("explain web api --path /a", &["refused by the default policy"]).await;
    for service in ["api", "ext", "back"] {
        allow(dc1, service, &["db"]).await;
    }
    allow(px, "pay", &["shop"]).await;
    world.fails(&["web api", "web ext", "edge far-api", "edge far-ext", "door far-api"], "by the default policy").await;
    dc1.shows("edges --refused", &["web api in dc2", "edge ext in dc2"]).await;
    dc1.shows("troubleshoot proxy --proxy-id web --upstream api", &["The last refused call"]).await;
    for call in ["web pay", "shop back"] {
        world.until_status(call, |status| status == 403).await;
    }
    dc1.shows(
        "troubleshoot proxy --proxy-id web --upstream pay",
        &["is not known", "status of 4xx", "!intention create"],
    )
    .await;
    px.shows("explain home/web pay", &["refused by the default policy"]).await;
    dc1.shows("edges --refused", &["shop at peer px back"]).await;
    for service in ["api", "ext"] {
        allow(dc1, service, &["web", "edge", "door"]).await;
    }
    allow(dc1, "back", &["edge", "px/shop"]).await;
    allow(px, "pay", &["home/web", "home/edge"]).await;
}

async fn dead_instances_and_gateways(world: &World) {
    let World { dc1, dc2, px, .. } = world;
    let api = ["web api", "edge far-api", "door far-api"];
    let ext = ["web ext", "edge far-ext"];
    let pay = ["web pay", "edge far-pay"];
    for (site, check, calls, reason) in [
        (dc2, "api", &api[..], "api has no healthy instance in dc2"),
        (dc2, "ext", &ext, "ext has no healthy instance behind its terminating gateway in dc2"),
        (dc2, "exit", &ext, "ext has no healthy terminating gateway in dc2"),
        (px, "pay", &pay, "the peer px reports no healthy instance of pay"),
        (dc2, "gateway", &["web api", "web db", "edge far-ext", "door far-api"], "dc2 has no healthy mesh gateway"),
        (px, "gateway", &pay, "the peer px has no healthy mesh gateway"),
        (dc1, "gateway", &["web api", "web pay", "edge far-api"], "dc1 has no healthy mesh gateway"),
    ] {
        site.set(check, "fail").await;
        world.fails(calls, reason).await;
        dc1.shows("lint", &[if check == "gateway" { reason } else { "![unreachable]" }]).await;
        if std::ptr::eq(site, dc1) {
            world.works("web db", "by intention").await;
            world.fails(&["shop back"], "the peer home has no healthy mesh gateway").await;
            dc1.shows("explain px/shop back", &["fails dc1 has no healthy mesh gateway"]).await;
            dc1.shows("lint", &["calls from the peer px fail"]).await;
        }
        site.set(check, "pass").await;
    }
}

async fn missing_exports(world: &World) {
    let World { dc1, px, .. } = world;
    export(px, "hoem", &["pay"]).await;
    world.fails(&["web pay", "edge far-pay"], "the peer px does not export pay").await;
    dc1.shows("lint", &["does not export pay"]).await;
    px.shows("explain home/web pay", &["fails pay is not exported to the peer home"]).await;
    px.shows("lint", &["[not-exported]", "no peering has the name hoem"]).await;
    export(px, "home", &["pay"]).await;
    for call in ["web pay", "web api", "edge far-ext"] {
        world.until_status(call, |status| status == 200).await;
    }
}

/// The proxies of the other clusters go on without their servers, with the intentions that they had.
async fn silent_clusters(world: &World) {
    let dc1 = &world.dc1;
    allow(dc1, "api", &["edge"]).await;
    world.works("web api", "the intentions here deny the call").await;
    world.works("edge far-ext", "dc2 has not told how ext decides").await;
    world.works("web pay", "whose intentions are not known here").await;
    dc1.shows("stat", &["Calls from dc2 are not known"]).await;
    dc1.shows("edges --refused", &["Refusals in dc2 are not known"]).await;
    dc1.shows("lint", &["[not-checked] datacenter dc2", "!unknown-service"]).await;
    dc1.until("/v1/weft/links", |all| {
        all["Datacenters"][1]["Reachable"] == false && all["Datacenters"][1]["Trust"].is_null()
    })
    .await;
}

impl World {
    /// The call succeeds, and no command finds a fault. `explain` and `troubleshoot` both print the `verdict`.
    async fn works(&self, call: &str, verdict: &str) {
        let site = self.site(call);
        let is_known = verdict.starts_with("by ");
        let (word, code) = if is_known { ("allowed", 0) } else { ("not known", 2) };
        let explained = |found, text: &str| found == code && text.starts_with(word) && text.contains(verdict);
        site.until_printed(&format!("explain {call}"), explained).await;
        // The last calls may have failed in earlier steps.
        let is_fine = |line: &str| !line.starts_with('✕') || line.contains(", reported ");
        let checked =
            |_, text: &str| text.lines().all(is_fine) && text.contains("✓ Healthy endpoints") && text.contains(verdict);
        site.until_printed(&self.troubleshoot(call), checked).await;
        self.until_counted(call, &["Requests", "ConnectionsOpened"], |status| status == 200).await;
    }

    /// The calls fail, and `explain` and `troubleshoot` both give the reason.
    async fn fails(&self, calls: &[&str], reason: &str) {
        let check = async |call: &&str| {
            let site = self.site(call);
            let gives = |text: &str, start| text.lines().any(|line| line.starts_with(start) && line.contains(reason));
            let is_refused = reason.starts_with("by ");
            let (word, figure) = if is_refused { ("refused", "ClientErrors") } else { ("fails", "Errors") };
            site.until_printed(&format!("explain {call}"), |code, text| code == 2 && gives(text, word)).await;
            site.until_printed(&self.troubleshoot(call), |code, text| code == 2 && gives(text, "✕")).await;
            self.until_counted(call, &[figure], |status| status != 200 && (status == 403) == is_refused).await;
        };
        join_all(calls.iter().map(check)).await;
    }

    /// Makes a call with such a status, and waits until `edges` and `stat` count it in one of these figures.
    async fn until_counted(&self, call: &str, figures: &[&str], fits: impl Fn(u16) -> bool) {
        let site = self.site(call);
        let from = call.split(' ').next().unwrap();
        let end = CALLS.iter().find(|(known, _)| *known == call).unwrap().1;
        let to = end.split(' ').next().unwrap();
        let path = format!("/v1/weft/edges?local&window=1h&from={from}&to={to}");
        let count = |all: &Value| figures.iter().filter_map(|name| all["Total"][name].as_u64()).sum::<u64>();
        let before = count(&site.until(&path, |_| true).await);
        self.until_status(call, fits).await;
        site.until(&path, |all| count(all) > before).await;
        site.shows(&format!("edges --from {from} --to {to}"), &[&format!("\n{from} {end} ")]).await;
        site.shows(&format!("stat {to}"), &[&format!("\n{end} ")]).await;
    }

    /// Repeats a call until its status fits; 0: the connection was closed.
    async fn until_status(&self, call: &str, fits: impl Fn(u16) -> bool) {
        until_ok(call, 20 * SECOND, async || {
            let status = call_once(self.ports[call]).await.map_or(0, |reply| reply.status);
            if fits(status) { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }

    fn site(&self, call: &str) -> &Site {
        if call.starts_with("shop") { &self.px } else { &self.dc1 }
    }

    /// The command, for a sidecar with its own token. That of a gateway may not read its routes.
    fn troubleshoot(&self, call: &str) -> String {
        let (from, to) = call.split_once(' ').unwrap();
        let token = matches!(from, "web" | "shop").then(|| format!(" --token {}", self.site(call).tokens[from]));
        format!("troubleshoot proxy --proxy-id {from} --upstream {to}{}", token.unwrap_or_default())
    }
}
