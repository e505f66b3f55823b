# A desk. It has its own pod and volume, so that it cannot read the member's keys, nor the member
# its key.

apiVersion: v1
kind: ConfigMap
metadata:
  name: desk
data:
  # docs/operate/desk.md describes these settings. Delete the pod after you have changed them.
  desk.toml: |
    listen = "0.0.0.0:7300"
    url = "https://desk.alice.example"
    tls = { certificate = "/tls/tls.crt", key = "/tls/tls.key" }

    # The groups below that the people in each of the provider's groups get.
    [provider_groups]

    [groups.readers]
    read = ["*"]

    [groups.approvers]
    write = ["*"]
    approve = ["*"]
---
# The desk's key and state. With a restored or cloned copy, the desk could repeat a write.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: desk
  labels:
    velero.io/exclude-from-backup: "true"
spec:
  accessModes: [ReadWriteOncePod]
  resources:
    requests: { storage: 5Gi }
---
# This is reachable only within the cluster. Point your ingress at it, with HTTPS.
apiVersion: v1
kind: Service
metadata:
  name: desk
spec:
  selector: { app.kubernetes.io/name: consortium-desk }
  ports:
    - { name: https, port: 443, targetPort: https }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: desk
spec:
  # Two desks must never use one key.
  replicas: 1
  serviceName: desk
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: consortium-desk }
  template:
    metadata:
      labels: { app.kubernetes.io/name: consortium-desk }
      annotations:
        # Velero's file system backup ignores the claim's label.
        backup.velero.io/backup-volumes-excludes: desk,tmp
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      volumes:
        - name: desk
          persistentVolumeClaim: { claimName: desk }
        - name: settings
          configMap: { name: desk }
        # This is optional so that `setup` can run without it. The mode is 0440 in octal.
        - name: tls
          secret: { secretName: desk-tls, optional: true, defaultMode: 288 }
        - name: tmp
          emptyDir: { sizeLimit: 2Gi }

      initContainers:
        # If the desk is not set up, this waits so that you can run commands in it.
        - name: setup
          image: consortium
          command:
            - sh
            - -ec
            - |
              umask 077
              mkdir -p "$CONSORTIUM_HOME" "$CONSORTIUM_DESK_DIR"
              # fsGroup can give the group access to the key, and the desk would then reject it.
              chmod -R go= "$CONSORTIUM_HOME" "$CONSORTIUM_DESK_DIR"
              ln -sf /settings/desk.toml "$CONSORTIUM_DESK_DIR/desk.toml"

              if [ -e "$CONSORTIUM_GENESIS" ] && [ -e "$CONSORTIUM_HOME/desk.key" ]; then
                  [ -n "$HOLD" ] || exit 0
              fi
              echo "The desk is not set up, or is on hold. See docs/operate/kubernetes.md."
              trap 'exit 1' TERM
              sleep infinity &
              wait
          env:
            - { name: CONSORTIUM_DESK_DIR, value: /volume/desk }
            - { name: CONSORTIUM_GENESIS, value: /volume/genesis.json }
            - { name: CONSORTIUM_HOME, value: /volume/keys }
            - name: HOLD
              valueFrom:
                configMapKeyRef: { name: hold, key: desk, optional: true }
          volumeMounts:
            - { name: desk, mountPath: /volume }
            - { name: settings, mountPath: /settings, readOnly: true }
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }

      containers:
        - name: desk
          image: consortium
          # The desk's memory has decrypted records, which must not reach a core dump.
          command: [sh, -c, "ulimit -c 0 && exec consortium desk start --key desk"]
          env:
            - { name: CONSORTIUM_API, value: "https://member:7200" }
            - { name: CONSORTIUM_DESK_DIR, value: /volume/desk }
            - { name: CONSORTIUM_GENESIS, value: /volume/genesis.json }
            - { name: CONSORTIUM_HOME, value: /volume/keys }
            - { name: TMPDIR, value: /tmp }
          ports:
            - { name: https, containerPort: 7300 }
          volumeMounts:
            - { name: desk, mountPath: /volume }
            - { name: settings, mountPath: /settings, readOnly: true }
            - { name: tls, mountPath: /tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
          # The probes avoid /health, which also fails while the desk is still useful, for example
          # if its certificate expires soon. Use that route for alerts.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: / }
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: / }
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: / }
            timeoutSeconds: 5
          # This is twice the default `memory_mib`. Keep the request equal to the limit, because the
          # container then gets no swap space.
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
