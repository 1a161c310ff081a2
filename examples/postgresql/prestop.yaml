# The alternative to hook.yaml: a patch of the StatefulSet that runs the same script as a preStop hook.
spec:
  template:
    spec:
      containers:
      - name: postgres
        lifecycle: {preStop: {exec: {command: [python3, /handover/handover.py]}}}
        volumeMounts: [{name: handover, mountPath: /handover}]
      volumes: [{name: handover, configMap: {name: handover}}]
