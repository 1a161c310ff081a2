# What --encryption-provider-config names, see docs/operations/storage.md#encryption-at-rest. It holds keys: it belongs into a Secret, never into version
# control. Make the Secret from a copy with keys of your own (`head -c 32 /dev/urandom | base64`):
#
#   kubectl -n drydock-system create secret generic drydock-encryption --from-file=encryption.yaml
#
# and mount it into the server, readable by nobody else:
#
#   args:         --encryption-provider-config=/etc/drydock/encryption/encryption.yaml
#                 --encryption-provider-config-automatic-reload
#   volumeMounts: {name: encryption, mountPath: /etc/drydock/encryption, readOnly: true}
#   volumes:      {name: encryption, secret: {secretName: drydock-encryption, defaultMode: 0400}}
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources:
      # Everything that this server stores. One kind would be evictionrequests.coordination.k8s.io.
      - "*.coordination.k8s.io"
    providers:
      # The first key of the first provider seals every write. All of them open what is there.
      - secretbox:
          keys:
            - name: key1
              # 32 bytes, base64. This one is public: replace it.
              secret: cmVwbGFjZSB0aGlzIGtleSBiZWZvcmUgeW91IHVzZSE=
      # A key service instead, with a plugin in the same pod that shares the socket through an emptyDir:
      # - kms: {apiVersion: v2, name: main, endpoint: "unix:///run/kms/kms.sock", timeout: 3s}
      #
      # Opens what was stored before encryption was configured. Remove it once everything has been rewritten.
      - identity: {}
