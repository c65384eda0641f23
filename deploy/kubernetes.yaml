# Three nodes with TLS and passwords. They need the secret `stonelogd`: see docs/server/DEPLOY.md.
apiVersion: v1
kind: ConfigMap
metadata: { name: stonelogd }
data:
  stonelogd.toml: |
    id-from-hostname = true
    listen = "0.0.0.0:9092"
    log-format = "json"
    tls-cert = "/etc/stonelogd-secrets/node.pem"
    tls-key = "/etc/stonelogd-secrets/node.key"
    peer-ca = "/etc/stonelogd-secrets/authority.pem"
    users = "/etc/stonelogd-secrets/users"
    admins = ["admin"]

    [[topics]]
    name = "orders"
    partitions = 3
---
apiVersion: v1
kind: Service
metadata: { name: stonelogd }
spec:
  clusterIP: None
  # A node gets ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: { app: stonelogd }
  ports:
    - { name: kafka, port: 9092 }
    - { name: peers, port: 10092 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: stonelogd }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: stonelogd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: stonelogd }
spec:
  serviceName: stonelogd
  replicas: 3
  # Otherwise the second pod would wait for the first, which waits for a majority.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # A restarted node has this long to catch up before the next one stops.
  minReadySeconds: 30
  selector:
    matchLabels: { app: stonelogd }
  template:
    metadata:
      labels: { app: stonelogd }
    spec:
      automountServiceAccountToken: false
      # The variables for a service `stonelogd` would look like settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Otherwise such a node would count as an empty worker below. Remove this if it is your only node.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - { key: node-role.kubernetes.io/control-plane, operator: DoesNotExist }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # A drained worker still counts. So its pod waits for it, and does not join another for good.
          nodeTaintsPolicy: Ignore
          labelSelector:
            matchLabels: { app: stonelogd }
      containers:
        - name: stonelogd
          # Push the image to your own registry, and name it here.
          image: registry.example/stonelogd:0.1.10
          args: [--config, /etc/stonelogd/stonelogd.toml]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: DOMAIN, value: stonelogd.$(NAMESPACE).svc }
            - { name: STONELOGD_ADVERTISE, value: "$(POD).$(DOMAIN):9092" }
            - name: STONELOGD_PEERS
              value: >-
                stonelogd-0.$(DOMAIN):10092,
                stonelogd-1.$(DOMAIN):10092,
                stonelogd-2.$(DOMAIN):10092
            # These two are for commands such as `stonelogd status` in the pod.
            - { name: STONELOGD_SERVER, value: $(STONELOGD_ADVERTISE) }
            - { name: STONELOGD_CA, value: /etc/stonelogd-secrets/authority.pem }
          # This secret has the login for commands in the pod. It can also have the keys of a bucket.
          envFrom:
            - secretRef: { name: stonelogd-env, optional: true }
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: peers, containerPort: 10092 }
          livenessProbe:
            httpGet: { path: "/health?live", port: kafka, scheme: HTTPS }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health, port: kafka, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/stonelogd }
            - { name: settings, mountPath: /etc/stonelogd, readOnly: true }
            - { name: secrets, mountPath: /etc/stonelogd-secrets, readOnly: true }
      volumes:
        - { name: settings, configMap: { name: stonelogd } }
        # Root owns these files, so the node reads them through its fsGroup.
        - { name: secrets, secret: { secretName: stonelogd, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
