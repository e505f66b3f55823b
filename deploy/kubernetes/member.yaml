# A member and its archive job. They share a pod, because the job reads the member's volume.

# The keys, and the log of the votes that they have signed. Never restore or clone this volume.
# It is not a claim template, because a second replica would then get a volume, and a share of the
# partners' connections.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: member
  labels:
    velero.io/exclude-from-backup: "true"
spec:
  # Choose a storageClassName with SSD block storage, and with `reclaimPolicy: Retain`.
  # ReadWriteOnce is not enough, because it admits several pods on one node.
  accessModes: [ReadWriteOncePod]
  resources:
    requests: { storage: 50Gi }
---
# This should not fail together with the member's volume. It needs hard links and `flock`.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: archive
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: { storage: 100Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: member
spec:
  # Both ports need the same address, because clients derive the API's from the member's. UDP is
  # left out, because not every load balancer can mix protocols, and members then use TCP.
  type: LoadBalancer
  # A member becomes ready only when it is connected to a quorum, so its partners must reach it
  # before that. A failed archive job must not cut it off either.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: consortium-member }
  ports:
    - { name: p2p, port: 7100, targetPort: p2p }
    - { name: api, port: 7200, targetPort: api }
---
# The companies must take turns to restart, so draining a node waits until you delete the pod.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: member
spec:
  minAvailable: 1
  # A pod that is not ready may be voting without its archive job, or be needed for a quorum.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: { app.kubernetes.io/name: consortium-member }
---
# Unlike a Deployment, a StatefulSet starts a new pod only after the old one has ended.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: member
spec:
  replicas: 1
  serviceName: member
  # The companies must take turns to restart, so a change takes effect when you delete the pod.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: consortium-member }
  template:
    metadata:
      labels: { app.kubernetes.io/name: consortium-member }
      annotations:
        # Velero's file system backup ignores the claim's label.
        backup.velero.io/backup-volumes-excludes: member,tmp
    spec:
      automountServiceAccountToken: false
      # A service called consortium-api would otherwise set CONSORTIUM_API_PORT, for example.
      enableServiceLinks: false
      # A member shuts down within ten seconds.
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # This makes a new volume writable, but can also give the group access to every file in it.
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      volumes:
        - name: member
          persistentVolumeClaim: { claimName: member }
        - name: archive
          persistentVolumeClaim: { claimName: archive }
        # `verify` and `restore` need room for the whole state. A pod that uses more is evicted.
        - name: tmp
          emptyDir: { sizeLimit: 20Gi }

      initContainers:
        # If the member is not set up or is on hold, this waits so that you can run commands in it.
        # It never creates keys by itself, because an empty volume may be one that has lost them.
        - name: setup
          image: consortium
          workingDir: /tmp
          command:
            - sh
            - -ec
            - |
              # The root of a volume may be writable by everyone, so the keys go below it.
              umask 077
              mkdir -p "$CONSORTIUM_DIR" "$HOME"
              # CONSORTIUM_KEYS_OF_GROUP does not apply to client keys.
              chmod -R go= "$HOME"

              if [ -e "$CONSORTIUM_DIR/genesis.json" ] && [ -z "$HOLD" ]; then
                  mkdir -p "$CONSORTIUM_DIR/databases"
                  exit
              fi
              echo "The member is not set up, or is on hold. See docs/operate/kubernetes.md."
              trap 'exit 1' TERM
              sleep infinity &
              wait
          env:
            - { name: CONSORTIUM_DIR, value: /volume/member }
            - { name: CONSORTIUM_KEYS_OF_GROUP, value: "true" }
            - { name: HOME, value: /volume/home }
            - { name: TMPDIR, value: /tmp }
            - name: HOLD
              valueFrom:
                configMapKeyRef: { name: hold, key: member, optional: true }
          volumeMounts:
            - { name: member, mountPath: /volume }
            - { name: archive, mountPath: /archive, readOnly: true }
            - { name: tmp, mountPath: /tmp }
          resources:
            requests: { cpu: 100m, memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }

      containers:
        - name: member
          image: consortium
          workingDir: /tmp
          args: [start]
          # Add further settings here, as docs/operate/configure.md describes.
          env:
            - { name: CONSORTIUM_DIR, value: /volume/member }
            - { name: CONSORTIUM_KEYS_OF_GROUP, value: "true" }
            - { name: HOME, value: /volume/home }
            - { name: TMPDIR, value: /tmp }
          ports:
            - { name: p2p, containerPort: 7100 }
            - { name: api, containerPort: 7200 }
          volumeMounts:
            - { name: member, mountPath: /volume }
            # The member only reads its books, but `space close` and `forget` write to them.
            - { name: archive, mountPath: /archive }
            - { name: tmp, mountPath: /tmp }
          # These routes need no credential, and the kubelet does not verify the certificate.
          startupProbe:
            httpGet: { scheme: HTTPS, port: api, path: /livez }
            timeoutSeconds: 5
            failureThreshold: 60
          # Never use /readyz here. It fails when partners are down, which a restart cannot fix.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: api, path: /livez }
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: { scheme: HTTPS, port: api, path: /readyz }
            timeoutSeconds: 5
          # This is the smallest size in docs/operate/production.md. There is no limit on the
          # processor, because a throttled leader would be replaced.
          resources:
            requests: { cpu: "2", memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }

        # The job has no port to probe. The member warns if it stops or lags.
        - name: archive
          image: consortium
          # For an object store, give its URL here. Add its credentials from a Secret to all
          # containers, because the member serves closed books from it.
          args: [archive, /archive, --follow]
          env:
            - { name: CONSORTIUM_DIR, value: /volume/member }
            - { name: CONSORTIUM_KEYS_OF_GROUP, value: "true" }
            - { name: HOME, value: /tmp }
            - { name: TMPDIR, value: /tmp }
          volumeMounts:
            - { name: member, mountPath: /volume, readOnly: true }
            # The job reports to the member through this directory.
            - { name: member, mountPath: /volume/member/databases, subPath: member/databases }
            - { name: archive, mountPath: /archive }
            - { name: tmp, mountPath: /tmp }
          resources:
            requests: { cpu: 100m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
