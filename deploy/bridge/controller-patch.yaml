# A patch of the Deployment drydock-controller: the flags of ../controller/deployment.yaml with the bridge, and its certificate.
spec:
  template:
    spec:
      containers:
      - name: drydock-controller
        args:
        - --leader-elect
        - --leader-elect-resource-namespace=drydock-system
        - --apiserver-kubeconfig=/etc/drydock/config/apiserver.kubeconfig
        - --bind-address=0.0.0.0
        - --secure-port=10258
        - --surge-argo-rollouts
        - --eviction-bridge
        - --eviction-bridge-mode=drains
        # A namespace that webhook.yaml does not exclude.
        - --eviction-bridge-self-test-namespace=default
        - --eviction-bridge-deadline=auto
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        # The bridge fails open, so it serves until it is out of its Service.
        lifecycle:
          preStop:
            sleep: {seconds: 7}
        volumeMounts:
        - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
      volumes:
      - name: serving
        secret: {secretName: drydock-controller-serving}
