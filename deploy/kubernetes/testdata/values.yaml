image: {repository: registry.example.com/assent, tag: 1.2.3, pullPolicy: Always}
imagePullSecrets: [{name: registry}]
secretName: keys
settings: {transactions-retained: 2000000}
shutdownSeconds: 60
resources: {limits: {memory: 2.5Gi}}
storage: {size: 50Gi, className: ssd}
antiAffinity: preferred
clusterDomain: example.test
podAnnotations: {team: payments}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}]
extraEnv: [{name: GOGC, value: "100"}]
extraVolumes: [{name: bank, secret: {secretName: bank}}]
extraVolumeMounts: [{name: bank, mountPath: /etc/assent/bank}]
