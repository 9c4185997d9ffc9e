//! `/v1/agent/host`: host information with the field names of Consul 1.8.7.

use crate::support;

use support::Agent;

#[tokio::test]
async fn processors_and_disk_usage_are_reported() {
    let host = Agent::start().await.get("/v1/agent/host").await.json();
    let processors = host["CPU"].as_array().unwrap();
    assert!(!processors.is_empty());
    for (number, processor) in processors.iter().enumerate() {
        assert_eq!(processor["cpu"], number);
    }
    let disk = &host["Disk"];
    assert_eq!(disk["path"], "/");
    let size = |name: &str| disk[name].as_u64().unwrap();
    assert!(size("total") >= size("used") + size("free"), "blocks reserved for root are neither used nor free: {disk}");
    assert!(disk["usedPercent"].as_f64().unwrap() <= 100.0, "{disk}");
    assert_eq!(size("inodesTotal"), size("inodesUsed") + size("inodesFree"));
}
