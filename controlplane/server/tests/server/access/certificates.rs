//! Certificate requests of proxies that have their own keys.

use tokio::time::timeout;
use tonic::{Code, Request};
use weft_proto::certificate::IssueRequest;
use weft_proto::certificate::certificate_service_client::CertificateServiceClient;
use weft_testkit::{SECOND, grpc_channel};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_withheld_if_its_token_is_deleted_while_the_request_waits() {
    let (agent, client, _dir) = start().await;
    let proxy =
        json!({"Kind": "connect-proxy", "Name": "proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}});
    as_root(&client, "PUT", "/v1/agent/service/register", &proxy).await;
    let secret = token(&client, json!({"AccessorID": ACCESSOR, "Policies": [{"Name": "global-management"}]})).await;

    let channel = grpc_channel(agent.addresses().grpc.unwrap()).await;
    let issue = async |csr: &str| {
        let mut request =
            Request::new(IssueRequest { proxy_id: "proxy".into(), signing_request: csr.into(), ..Default::default() });
        request.metadata_mut().insert("x-consul-token", secret.parse().unwrap());
        CertificateServiceClient::new(channel.clone()).issue(request).await.unwrap().into_inner()
    };
    let set_rate = async |rate: f64| {
        let config = json!({"Provider": "consul", "Config": {"CSRMaxPerSecond": rate}});
        as_root(&client, "PUT", "/v1/connect/ca/configuration", &config).await;
    };
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();

    // At this rate, the second request waits until the limit is lifted.
    set_rate(0.001).await;
    let issued = timeout(30 * SECOND, issue(&csr).await.message()).await.unwrap().unwrap().unwrap();
    assert!(issued.certificate_chain.contains("BEGIN CERTIFICATE"));
    let mut waiting = issue(&csr).await;

    // After a revocation, the CA itself would refuse to sign.
    as_root(&client, "DELETE", &format!("/v1/acl/token/{ACCESSOR}?revoke=false"), &Value::Null).await;
    set_rate(0.0).await;
    let status = timeout(30 * SECOND, waiting.message()).await.unwrap().unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::PermissionDenied, "ACL not found"));
}
