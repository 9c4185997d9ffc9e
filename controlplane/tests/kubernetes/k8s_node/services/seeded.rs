//! Random Services and rollouts, in a namespace of the mesh and in a copy without sidecars, where kube-proxy decides.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use weft_testkit::kubernetes::{apply, sh};

use super::{App, LISTENING, MESHED, NONE, service, until_answered, until_available};

const COPY: &str = "copy";
const NAMES: [&str; 3] = ["a", "b", "plain"];
const TIERS: [&str; 2] = ["blue", "green"];
const PORTS: [u16; 4] = [80, 81, 8080, 9090];
const ROUNDS: usize = 6;

pub(super) async fn the_same_pods_and_ports_answer() {
    let seed = std::env::var("WEFT_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    eprintln!("WEFT_SEED={seed}");
    let random = &mut StdRng::seed_from_u64(seed);
    sh(&format!("kubectl create namespace {COPY}")).await;
    apply(COPY, &App::new(NONE, "caller", NONE).yaml()).await;
    let mut apps = NAMES.map(|name| app(random, name));
    for round in 0..ROUNDS {
        if round % 2 == 0 {
            let changed = random.random_range(0..apps.len());
            apps[changed] = app(random, NAMES[changed]);
        }
        let mut objects = apps.iter().map(App::yaml).collect::<String>();
        let mut expected = Vec::new();
        for name in ["one", "s1", "s2"] {
            let (key, values) = if random.random_bool(0.3) { ("app", &NAMES[..]) } else { ("tier", &TIERS[..]) };
            let value = *values.choose(random).unwrap();
            let ports: Vec<_> = some_of(random, PORTS, 1).into_iter().map(|port| (port, target(random))).collect();
            objects += &service(name, &ports, json!({"selector": {key: value}}));
            for port in PORTS {
                let answers = apps.iter().filter(|app| [app.name, app.tier].contains(&value)).filter_map(|app| {
                    let (_, target) = ports.iter().find(|it| it.0 == port)?;
                    let number = target.as_u64().or_else(|| app.ports.first().copied().map(u64::from))?;
                    Some(format!("{}:{number} ", app.name))
                });
                let answers = Some(answers.collect::<String>()).filter(|all| !all.is_empty());
                expected.push((format!("{name}:{port}"), answers.unwrap_or_else(|| "closed".to_owned())));
            }
        }
        eprintln!("{apps:?}");
        for namespace in [MESHED, COPY] {
            apply(namespace, &objects).await;
        }
        for caller in [(COPY, NONE), (MESHED, "weft"), (MESHED, "envoy")] {
            until_available(caller.0).await;
            until_answered(caller, &expected).await;
        }
    }
}

fn app(random: &mut StdRng, name: &'static str) -> App {
    let [account, proxy, tier] =
        [&["one", "two"][..], &["weft", "envoy", NONE], &TIERS].map(|all| *all.choose(random).unwrap());
    App { tier, ports: some_of(random, LISTENING, 0), ..App::new(name, account, proxy) }
}

fn target(random: &mut StdRng) -> Value {
    if random.random_bool(0.3) { json!("main") } else { json!(LISTENING.choose(random)) }
}

fn some_of(random: &mut StdRng, mut ports: [u16; 4], fewest: usize) -> Vec<u16> {
    ports.shuffle(random);
    ports[..random.random_range(fewest..ports.len())].to_vec()
}
