# For Grafana's folder provisioning/dashboards. Copy the files of dashboards/ to the path below.
apiVersion: 1
providers:
  - name: weft
    folder: weft
    type: file
    options:
      path: /var/lib/grafana/dashboards/weft
