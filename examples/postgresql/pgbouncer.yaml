# Clients connect to the Service pgbouncer, which holds their queries during a hand-over.
apiVersion: v1
kind: ConfigMap
metadata: {name: pgbouncer}
data:
  pgbouncer.ini: |
    [databases]
    app = host=postgres-leader
    ; The hand-over pauses only app, and finds the new leader through this alias.
    probe = host=postgres-leader dbname=app

    [pgbouncer]
    listen_addr = *
    listen_port = 5432
    unix_socket_dir =
    auth_type = scram-sha-256
    auth_file = /tmp/users.txt
    admin_users = handover
    ; In session mode, PAUSE would wait until every client has disconnected.
    pool_mode = transaction
    ; After a failed login, clients are rejected for this many seconds.
    server_login_retry = 1
    ; A connection that was opened while the old leader's pod disappeared gets no response.
    server_connect_timeout = 3
    ; Room for every client that arrives during the pause.
    max_client_conn = 900
    log_connections = 0
    log_disconnections = 0
---
apiVersion: v1
kind: Service
metadata: {name: pgbouncer}
spec:
  selector: {app: pgbouncer}
  ports: [{port: 5432}]
---
# The address of every replica, also of one that starts or terminates: each must be paused.
apiVersion: v1
kind: Service
metadata: {name: pgbouncer-replicas}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pgbouncer}
  ports: [{port: 5432}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: pgbouncer}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: pgbouncer}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pgbouncer
  # A drain starts a third pool before it stops one.
  annotations: {evictionrequest.coordination.k8s.io/surge: "true"}
spec:
  replicas: 2
  selector: {matchLabels: {app: pgbouncer}}
  template:
    metadata:
      labels: {app: pgbouncer}
    spec:
      securityContext: {runAsNonRoot: true}
      containers:
      - name: pgbouncer
        image: patroni:1
        command:
        - sh
        - -ec
        - |
          umask 077
          printf '"%s" "%s"\n' app "$APP_PASSWORD" handover "$HANDOVER_PASSWORD" >/tmp/users.txt
          exec pgbouncer /etc/pgbouncer/pgbouncer.ini
        env:
        - {name: APP_PASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: app}}}
        - {name: HANDOVER_PASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: handover}}}
        # Both delays outlast a hand-over. A replica that starts during one is not paused, and so must get no clients yet.
        # A replica that terminates during one must still serve the clients that it holds.
        readinessProbe: {tcpSocket: {port: 5432}, initialDelaySeconds: 15, periodSeconds: 2}
        lifecycle: {preStop: {sleep: {seconds: 15}}}
        volumeMounts: [{name: config, mountPath: /etc/pgbouncer}]
      volumes: [{name: config, configMap: {name: pgbouncer}}]
