# The dashboards as a ConfigMap, for the sidecar of Grafana's Helm chart: kubectl apply -k deploy/grafana
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
configMapGenerator:
  - name: weft-dashboards
    files:
      - dashboards/control-plane.json
      - dashboards/edge.json
      - dashboards/mesh.json
      - dashboards/proxies.json
      - dashboards/service.json
    options:
      disableNameSuffixHash: true
      labels: { grafana_dashboard: "1" }
      annotations: { grafana_folder: weft }
