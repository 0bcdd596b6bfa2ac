# Three nodes. They need a Secret and an image: see ../helm/assent/README.md.
# Generated from the chart by: go -C deploy test -tags deploy ./kubernetes -run Plain -update
---
# Source: assent/templates/disruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: assent
  labels:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: assent
      app.kubernetes.io/instance: "assent"

---
# Source: assent/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: assent
  labels:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
data:
  assent.yaml: |
    log-format: json
    participant-ca: /etc/assent/secret/ca.pem
    participant-cert: /etc/assent/secret/peer.pem
    participant-key: /etc/assent/secret/peer.key

---
# Source: assent/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: assent
  labels:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
spec:
  selector:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
  ports:
    - {name: https, port: 7070}
    - {name: grpc, port: 7071}
    - {name: peer, port: 7072}
---
# Source: assent/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: assent-nodes
  labels:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
spec:
  clusterIP: None
  # A node becomes ready only after the others have reached it by its DNS name.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
  ports:
    - {name: https, port: 7070}
    - {name: grpc, port: 7071}
    - {name: peer, port: 7072}

---
# Source: assent/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: assent
  labels:
    app.kubernetes.io/name: assent
    app.kubernetes.io/instance: "assent"
  annotations:
    checksum/pod: "e314760acf8fd3680a07925a9fd202fabca3bf02527e6bc145e8f294da376b16"
spec:
  replicas: 3
  serviceName: assent-nodes
  # No pod is ready without a quorum, so OrderedReady would never start the second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: assent
      app.kubernetes.io/instance: "assent"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: assent
        app.kubernetes.io/instance: "assent"
      annotations:
        checksum/settings: "6953ea6632a1a06d857244bef48984f530587f71b331663bd2ccb9413e9ef3d4"
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that start with ASSENT_, the prefix of settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: assent
                  app.kubernetes.io/name: assent
              topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: assent
            app.kubernetes.io/name: assent
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: assent
          image: "assent:latest"
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --config=/etc/assent/settings/assent.yaml
            - --node=$(POD_NAME)
            # A subdirectory, because the node cannot set the owner and mode of the volume's root.
            - --data=/var/lib/assent/data
            - --shutdown-timeout=10s
            - --http=:7070
            - --grpc=:7071
            - --peer=:7072
            - --advertise-http=https://$(POD_NAME).assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7070
            - --advertise-grpc=$(POD_NAME).assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7071
            - --advertise-peer=$(POD_NAME).assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7072
            # The first three pods bootstrap the cluster. The others join it through any ready node.
            - --cluster=assent-0=assent-0.assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7072
            - --cluster=assent-1=assent-1.assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7072
            - --cluster=assent-2=assent-2.assent-nodes.$(POD_NAMESPACE).svc.cluster.local:7072
            - --join=assent.$(POD_NAMESPACE).svc.cluster.local:7072
            - --secure=true
            - --tls-cert=/etc/assent/secret/api.pem
            - --tls-key=/etc/assent/secret/api.key
            - --client-ca=/etc/assent/secret/ca.pem
            - --identities=/etc/assent/secret/identities.yaml
            - --peer-cert=/etc/assent/secret/peer.pem
            - --peer-key=/etc/assent/secret/peer.key
            - --peer-ca=/etc/assent/secret/peer-ca.pem
            - --signing-keys=/etc/assent/secret/signing.keys
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ASSENT_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: GOMEMLIMIT
              value: 819MiB
          ports:
            - {name: https, containerPort: 7070}
            - {name: grpc, containerPort: 7071}
            - {name: peer, containerPort: 7072}
          # A rollout stops at the first pod whose state has diverged, or whose agents do not start. This is not the readiness probe, because
          # one disabled operation would then take every pod out of the Service. The node votes meanwhile, so it must not be restarted.
          startupProbe:
            httpGet: {scheme: HTTPS, port: 7070, path: /readyz/agents}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1000000
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 7070, path: /readyz}
            # During this delay, DNS caches may still give other nodes this pod's old address, so the next pod
            # must not stop. minReadySeconds cannot ensure that: evictions ignore it, and so do rolling
            # updates of Parallel StatefulSets before Kubernetes 1.34.
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 2
          # This probe also passes while the node replays its log or waits for other nodes.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: 7070, path: /healthz}
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Wait until the Service stops routing new connections to this pod.
            preStop: {sleep: {seconds: 5}}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/assent}
            - {name: settings, mountPath: /etc/assent/settings, readOnly: true}
            - {name: secret, mountPath: /etc/assent/secret, readOnly: true}
      volumes:
        - name: settings
          configMap:
            name: assent
        - name: secret
          secret:
            secretName: "assent"
            defaultMode: 288 # 0440: a node rejects world-readable keys
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
