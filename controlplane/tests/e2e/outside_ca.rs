//! A CA certificate from an outside CA, which is `openssl` with a root and an issuing CA.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use weft_testkit::{BackgroundCalls, BuiltInProxy, Handshake, Identity, Mesh, Plan, Protocol, until};

use crate::enforced::weft;

/// The time limit for new leaf certificates, whose renewal is spread over time.
const RENEWED: Duration = Duration::from_secs(60);

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const IS_CA: &str = "-addext basicConstraints=critical,CA:true";

/// Runs `openssl` in a folder, and returns whether it has succeeded.
fn openssl(dir: &Path, arguments: &str) -> bool {
    let ended = Command::new("openssl").current_dir(dir).args(arguments.split(' ')).output().unwrap();
    print!("{}", String::from_utf8_lossy(&ended.stderr));
    ended.status.success()
}

#[tokio::test]
async fn an_outside_ca_signs_for_the_mesh_and_cannot_issue_its_identities() {
    let mesh = Plan::of(Protocol::Tcp).with_built_in(BuiltInProxy::Caller).start().await;
    let dir = mesh.scratch.path();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let sign = |request: &str, by: &str, more: &str, out: &str| {
        let issuer = format!("-CA {by}.crt -CAkey {by}.key");
        assert!(openssl(dir, &format!("x509 -req -in {request}.csr {issuer} {more} -out {out}.crt")));
    };
    let install = async |names: &[&str]| {
        std::fs::write(dir.join("chain.pem"), names.iter().map(|name| read(name)).collect::<String>()).unwrap();
        weft(&mesh, &format!("connect ca install --note PKI-7 {}", dir.join("chain.pem").display())).await
    };
    let as_requested = "-copy_extensions copy -days 90";
    assert!(openssl(dir, "req -x509 -newkey rsa:2048 -nodes -keyout root.key -out root.crt -subj /CN=root -days 90"));
    assert!(openssl(dir, &format!("req {NEW_KEY} -keyout issuing.key -out issuing.csr -subj /CN=issuing {IS_CA}")));
    sign("issuing", "root", as_requested, "issuing");
    assert!(install(&["issuing.crt", "root.crt"]).await.1.contains("no request is pending"));

    // A second request does not replace the key of the first one.
    std::fs::write(dir.join("weft.csr"), weft(&mesh, "connect ca request").await.1).unwrap();
    assert_eq!(weft(&mesh, "connect ca request").await.0, 0);
    sign("weft", "issuing", &format!("{as_requested} -subj /O=Company/CN=mesh"), "weft");
    sign("weft", "issuing", "-days 90", "no-ca");
    sign("weft", "issuing", "-copy_extensions copy -days 5", "short");
    for (names, reason) in [
        (&["weft.crt"][..], "expected 2 to 5 certificates"),
        (&["weft.crt", "issuing.crt"], "certificate 2: is not self-signed"),
        (&["weft.crt", "root.crt"], "certificate 1: is not signed by the next certificate"),
        (&["root.crt", "issuing.crt", "weft.crt"], "must be the first one, but is number 3"),
        (&["issuing.crt", "root.crt"], "no certificate has the key of the pending request"),
        (&["no-ca.crt", "issuing.crt", "root.crt"], "certificate 1: is not a CA certificate"),
        (&["short.crt", "issuing.crt", "root.crt"], "ends within twice LeafCertTTL"),
        (&["weft.crt", "issuing.crt", "root.key"], "contains a private key"),
    ] {
        let (code, text) = install(names).await;
        assert!(code == 1 && text.contains(reason), "{names:?}: {text}");
    }

    other_formats_name_their_conversion(&mesh).await;

    let background = BackgroundCalls::tcp(mesh.upstream);
    let certificates = async || [mesh.web.certificates().await, mesh.api.envoy.certificates().await];
    let serials =
        async || certificates().await.map(|all| all["certificates"][0]["cert_chain"][0]["serial_number"].clone());
    let before = serials().await;
    let (code, text) = install(&["weft.crt", "issuing.crt", "root.crt"]).await;
    assert!(code != 1 && text.contains("outside CA"), "{text}");
    let history = mesh.agent.get("/v1/weft/revisions?kind=ca-root").await;
    let [revision] = history["Revisions"].as_array().unwrap().as_slice() else { panic!("{history}") };
    assert!(revision["Note"] == "PKI-7" && revision["Author"] == "127.0.0.1", "{revision}");
    let (_, text) = weft(&mesh, &format!("history diff {} now", revision["Index"].as_u64().unwrap() - 1)).await;
    assert!(text.contains("Intermediate of an outside CA"), "{text}");
    assert!(weft(&mesh, &format!("rollback {}", revision["Index"])).await.1.contains("cannot bring back a root"));
    until("both sidecars have new leaves", RENEWED, async || {
        serials().await.iter().zip(&before).all(|(after, before)| after != before)
    })
    .await;
    for _ in 0..20 {
        mesh.call().await.unwrap();
    }
    background.end_after(20).await.assert_none_failed();

    let leaf = Identity::of_service(&mesh.agent, "fresh").await;
    std::fs::write(dir.join("leaf.pem"), &leaf.chain).unwrap();
    assert!(openssl(dir, "verify -CAfile root.crt -untrusted leaf.pem leaf.pem"));
    let passes = async |identity: &Identity| match Handshake::dial_13(mesh.api.public, Some(identity)).await {
        Ok(mut handshake) => handshake.exchange(b"hello\n").await.is_ok_and(|text| text == "api-1 hello\n"),
        Err(_) => false,
    };
    assert!(passes(&leaf).await);
    let id = format!("spiffe://{}/ns/default/dc/dc1/svc/web", mesh.agent.trust_domain().await);
    let request =
        format!("req {NEW_KEY} -keyout forged.key -out forged.csr -subj /CN=web -addext subjectAltName=URI:{id}");
    assert!(openssl(dir, &request));
    sign("forged", "issuing", as_requested, "forged");
    assert!(!passes(&Identity { chain: read("forged.crt") + &read("issuing.crt"), key: read("forged.key") }).await);
}

async fn other_formats_name_their_conversion(mesh: &Mesh) {
    let dir = mesh.scratch.path();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    assert!(openssl(dir, "x509 -in weft.crt -outform DER -out weft.der"));
    assert!(openssl(dir, "crl2pkcs7 -nocrl -certfile weft.crt -out text.p7b"));
    assert!(openssl(dir, "crl2pkcs7 -nocrl -certfile weft.crt -outform DER -out binary.p7b"));
    std::fs::write(dir.join("certnew.p7b"), read("text.p7b").replace(" PKCS7", " CERTIFICATE")).unwrap();
    for file in ["weft.der", "text.p7b", "binary.p7b", "certnew.p7b"] {
        let (_, text) = weft(mesh, &format!("connect ca install {}", dir.join(file).display())).await;
        let command = text.split('"').find_map(|part| part.strip_prefix("openssl ")).expect(&text);
        assert!(openssl(dir, &format!("{} -out converted.pem", command.replace("FILE", file))), "{text}");
        assert!(read("converted.pem").contains(&read("weft.crt")), "{file}");
    }
}
