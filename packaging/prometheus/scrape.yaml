# An example for prometheus.yml. Save the output of `adminctl metrics token` as holdfast.token.
# No token is needed if the nodes run with HOLDFAST_METRICS=public.
# For several clusters, use one job for each and name them holdfast/NAME.
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: holdfast
    metrics_path: /_metrics
    scheme: http # https if the nodes use TLS
    authorization: { credentials_file: holdfast.token }
    static_configs:
      - targets: ['storage-node1:9000', 'storage-node2:9000', 'storage-node3:9000', 'storage-node4:9000']
