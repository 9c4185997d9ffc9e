# For `promtool test rules`: each alert fires for the series that is wrong, not for the one beside it, and not early.
rule_files: [../../../../deploy/grafana/alerts.yaml]
evaluation_interval: 15s
tests:
  - interval: 1m
    input_series:
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="api", envoy_response_code_class="2"}', values: 0+90x20 }
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="api", envoy_response_code_class="5"}', values: 0+10x20 }
      # gRPC calls that fail with the HTTP status 200.
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="pay", envoy_response_code_class="2"}', values: 0+100x20 }
      - { series: 'envoy_cluster_grpc_Pay_Charge_failure{consul_source_service="web", consul_destination_service="pay"}', values: 0+4x20 }
      - { series: 'envoy_cluster_grpc_Pay_Refund_failure{consul_source_service="web", consul_destination_service="pay"}', values: 0+4x20 }
      # 3 % of gRPC calls time out, which both statistics count.
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="cart", envoy_response_code_class="2"}', values: 0+97x20 }
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="cart", envoy_response_code_class="5"}', values: 0+3x20 }
      - { series: 'envoy_cluster_grpc_Cart_Add_failure{consul_source_service="web", consul_destination_service="cart"}', values: 0+3x20 }
      # 4xx responses are errors of the caller.
      - { series: 'envoy_cluster_upstream_rq_xx{consul_source_service="web", consul_destination_service="shop", envoy_response_code_class="4"}', values: 0+50x20 }
    alert_rule_test:
      - { eval_time: 4m, alertname: WeftEdgeErrors }
      - eval_time: 10m
        alertname: WeftEdgeErrors
        exp_alerts:
          - exp_labels: { severity: warning, consul_source_service: web, consul_destination_service: api }
            exp_annotations: { summary: More than 5 % of the calls from web to api fail. }
          - exp_labels: { severity: warning, consul_source_service: web, consul_destination_service: pay }
            exp_annotations: { summary: More than 5 % of the calls from web to pay fail. }

  - interval: 15s
    input_series:
      - { series: 'consul_server_isLeader{job="dc1", instance="a"}', values: 1 0x8 }
      - { series: 'consul_server_isLeader{job="dc1", instance="b"}', values: 0x9 }
      # An election.
      - { series: 'consul_server_isLeader{job="dc2", instance="a"}', values: 1 0x8 }
      - { series: 'consul_server_isLeader{job="dc2", instance="b"}', values: 0 0 1x7 }
    alert_rule_test:
      - { eval_time: 30s, alertname: WeftNoLeader }
      - eval_time: 1m
        alertname: WeftNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: dc1 }
            exp_annotations: { summary: "The servers of the job dc1 have no leader, so writes fail." }

  - interval: 1m
    input_series:
      - { series: 'consul_raft_disk_low{job="weft", instance="a"}', values: 1x5 }
      - { series: 'consul_raft_disk_full{job="weft", instance="a"}', values: 0 0 0 1x2 }
      - { series: 'consul_raft_disk_low{job="weft", instance="b"}', values: 0x5 }
      - { series: 'consul_raft_disk_full{job="weft", instance="b"}', values: 0x5 }
    alert_rule_test:
      - { eval_time: 30s, alertname: WeftDiskLow }
      - { eval_time: 2m, alertname: WeftDiskFull }
      - eval_time: 2m
        alertname: WeftDiskLow
        exp_alerts:
          - exp_labels: { severity: warning, job: weft, instance: a }
            exp_annotations: { summary: "The disk of the server a is low on space. Free some, or enlarge the disk." }
      - eval_time: 4m
        alertname: WeftDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: weft, instance: a }
            exp_annotations: { summary: "The disk of the server a is full, so the server stores no writes." }

  - interval: 1m
    input_series:
      - { series: 'consul_xds_server_proxies{job="weft", instance="a", state="waiting"}', values: 1x10 }
      - { series: 'consul_xds_server_proxies{job="weft", instance="a", state="refused"}', values: 0x10 }
      - { series: 'consul_xds_server_proxies{job="weft", instance="b", state="waiting"}', values: 3 3 0 2 0 0 1 1 0 0 0 }
      - { series: 'consul_xds_server_proxies{job="weft", instance="b", state="refused"}', values: 1x10 }
      - { series: 'consul_xds_server_proxies{job="weft", instance="b", state="in-step"}', values: 9x10 }
    alert_rule_test:
      - { eval_time: 4m, alertname: WeftProxiesNotInStep }
      - eval_time: 7m
        alertname: WeftProxiesNotInStep
        exp_alerts:
          - exp_labels: { severity: warning, job: weft, instance: a }
            exp_annotations: { summary: "Proxies of the server a do not acknowledge their configuration. Run: weft proxies" }
      - eval_time: 2m
        alertname: WeftConfigurationRejected
        exp_alerts:
          - exp_labels: { severity: warning, job: weft, instance: b }
            exp_annotations: { summary: "Proxies of the server b have rejected their configuration. Run: weft proxies --detailed" }

  - interval: 1m
    input_series:
      - { series: 'consul_mesh_missing_rules{job="weft", instance="a"}', values: 0 0 2x8 }
    alert_rule_test:
      - { eval_time: 1m, alertname: WeftRulesMissing }
      - eval_time: 4m
        alertname: WeftRulesMissing
        exp_alerts:
          - exp_labels: { severity: critical, job: weft }
            exp_annotations:
              summary: "A transparent machine lacks its rules of nftables, or has lacked them in the last 15 minutes. Run: weft lint"

  - interval: 1m
    input_series:
      - { series: 'consul_mesh_not_in_mesh{job="weft", instance="a"}', values: 0 0 1x8 }
    alert_rule_test:
      - { eval_time: 3m, alertname: WeftServiceNotInMesh }
      - eval_time: 5m
        alertname: WeftServiceNotInMesh
        exp_alerts:
          - exp_labels: { severity: critical, job: weft }
            exp_annotations:
              summary: "A service of a transparent machine is not in the mesh. Run: weft lint"

  # The time of a test begins at 0.
  - interval: 1m
    input_series:
      - { series: 'envoy_listener_ssl_certificate_expiration_unix_time_seconds{job="proxies", instance="a", consul_source_service="web"}', values: 20000x10 }
      - { series: 'envoy_listener_ssl_certificate_expiration_unix_time_seconds{job="proxies", instance="b", consul_source_service="web"}', values: 200000x10 }
    alert_rule_test:
      - eval_time: 6m
        alertname: WeftCertificateEnds
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, consul_source_service: web }
            exp_annotations: { summary: The certificate of web on a was not renewed and expires soon. }
