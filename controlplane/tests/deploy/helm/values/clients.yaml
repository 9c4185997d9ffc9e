global: {image: registry.example/weft:0.1.0, imagePullSecrets: [{name: registry}], imagePullPolicy: Always}
client:
  enabled: true
  tolerations: |
    - operator: Exists
  extraConfig: |
    {"node_meta": {"release": "{{ .Release.Name }}"}}
