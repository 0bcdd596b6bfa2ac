imagePullSecrets: [{name: registry}]
agents:
  bank:
    kind: postgres
    replicas: 3
    operations: |
      operations:
        ping: {statements: [{sql: "SELECT '{{x}}' WHERE 1 < 2"}]}
  billing:
    kind: mysql
    settings: {isolation: read committed, max-in-flight: 2000000, require-keys: true}
  coupons:
    kind: redis
    secretName: keys
    resources: {limits: {memory: 128Mi}}
    podAnnotations: {team: shop}
    nodeSelector: {zone: a}
    tolerations: [{operator: Exists}]
  events: {kind: kafka}
  audit: {kind: nats}
  mail: {kind: rabbitmq}
