# Each case runs kubectl and the plugin on the same files. `cluster`, `user` and `context` follow the defaults in mod.rs;
# a repeated key overrides them. `seen` is what the mock must see of both. With `error` both must fail before a request, the
# plugin with this text. 0.0.0.0 reaches the mock without counting as loopback, which is never proxied.

# Loading rules
- {seen: tls Bearer t}
- {env: "KUBECONFIG=missing::empty:.kube/config", seen: tls Bearer t}
- {env: "KUBECONFIG=other:.kube/config", seen: tls Bearer other shop}
- {env: "KUBECONFIG=.kube/config:other", seen: tls Bearer t}
- {env: "KUBECONFIG=.kube/config:other", flags: --context=other, seen: tls Bearer t shop}
- {env: "KUBECONFIG=.kube/config:other", flags: --user=bob --cluster=prefixed -n web, seen: tls Bearer bob /k8s web}
- {env: KUBECONFIG=broken, flags: --kubeconfig=.kube/config, seen: tls Bearer t}
- {env: KUBECONFIG=, flags: --kubeconfig= --context= --user= --server= --token= --request-timeout=60, seen: tls Bearer t}
- {context: "namespace: ''", cluster: "proxy-url: '', extensions: null", user: "token: t, client-key: '', exec: null", seen: tls Bearer t}
- {context: "user: gone", flags: --token=flag, seen: tls Bearer flag}
- {env: KUBECONFIG=missing, flags: "-s https://localhost:$PORT --certificate-authority=ca --token=flag", seen: tls Bearer flag}
- {env: KUBECONFIG=missing, flags: "-s localhost:$PORT --token=SECRET -n web", seen: web}
- {flags: "-s http://localhost:$PORT -n web", seen: web}
- {flags: --kubeconfig=missing, error: missing does not exist}
- {flags: --kubeconfig=broken, error: at line}
- {flags: --context=gone, error: context "gone"}
- {flags: --cluster=gone, error: cluster "gone"}
- {flags: --user=gone, error: user "gone"}

# Credentials
- {user: "tokenFile: ../token", seen: tls Bearer file}
- {user: "token: t, tokenFile: ../token", seen: tls Bearer file}
- {user: "token: t, tokenFile: missing", seen: tls Bearer t}
- {user: "username: u, password: p", seen: tls Basic dTpw}
- {user: "client-certificate: ../v1, client-key: ../v1", seen: mtls}
- {user: "client-certificate-data: $V1, client-key-data: $V1, token: t", seen: mtls Bearer t}
- {user: "client-certificate: ../v1, client-key: ../self-signed", error: does not match the client key}
- {user: "token: t, as: ann, as-uid: '1', as-groups: [x], as-user-extra: {a/b: [e, f]}", flags: --as-group=g --as-group=h, seen: tls Bearer t ann 1 g h e f}
- {user: "exec: {$EXEC, env: [{name: TOKEN, value: issued}]}", seen: tls Bearer issued}
- user: "exec: {$EXEC, provideClusterInfo: true}"
  cluster: "extensions: [{name: client.authentication.k8s.io/exec, extension: {audience: a}}]"
  seen: tls Bearer informed
- {user: "exec: {$EXEC, command: cat, args: [certificate.json]}", seen: mtls Bearer both}
- {user: "exec: {$EXEC, command: ./missing}", flags: --token=flag, seen: tls Bearer flag}
- {user: "exec: {$EXEC, command: ./missing}", flags: --client-certificate=v1 --client-key=v1, seen: mtls}
- {user: "exec: {$EXEC, command: ./missing, installHint: Install it.}", error: Install it.}
- {user: "exec: {$EXEC, interactiveMode: Always}", error: needs a terminal}
- {user: "exec: {$EXEC, command: echo, args: [SECRET]}", error: must print a token}
- user: "auth-provider: {name: oidc, config: {idp-issuer-url: 'https://localhost:$PORT', client-id: i, id-token: e30.eyJleHAiOjk5OTk5OTk5OTl9.x}}"
  seen: tls Bearer e30.eyJleHAiOjk5OTk5OTk5OTl9.x

# The server's certificate
- {cluster: "server: 'https://localhost:$SELF_SIGNED', certificate-authority: ../self-signed", seen: tls Bearer t}
- {cluster: "server: 'https://localhost:$SELF_SIGNED'", error: add its issuer to the CA bundle}
- {cluster: "server: 'https://localhost:$SELF_SIGNED'", flags: --insecure-skip-tls-verify, seen: tls Bearer t}
- {cluster: "certificate-authority: '', insecure-skip-tls-verify: true", flags: --certificate-authority=self-signed, error: CN=localhost}
- {cluster: "certificate-authority: ''", env: SSL_CERT_FILE=ca, seen: tls Bearer t}
- {cluster: "certificate-authority: ../token", error: certificates in PEM}
- {cluster: "tls-server-name: other", error: set tls-server-name}
- {cluster: "tls-server-name: other", flags: "-s https://localhost:$PORT", seen: tls Bearer t}

# Proxies
- {env: "HTTPS_PROXY=localhost:$PORT", seen: tls Bearer t}
- {cluster: $REMOTE, env: "https_proxy=localhost:$PORT NO_PROXY=localhost,0.0.0.0:1", seen: connect 0.0.0.0 tls Bearer t}
- {cluster: $REMOTE, env: "HTTPS_PROXY=localhost:$PORT NO_PROXY=x,0.0.0.0/8", seen: tls Bearer t}
- {cluster: $REMOTE, env: "HTTP_PROXY=localhost:$PORT ALL_PROXY=localhost:$PORT", seen: tls Bearer t}
- {flags: "-s http://0.0.0.0:$PORT", env: "HTTP_PROXY=http://u:p@localhost:$PORT", seen: forward Basic dTpw}
- {cluster: "proxy-url: 'http://u:%70@localhost:$PORT'", env: NO_PROXY=*, seen: connect localhost Basic dTpw tls Bearer t}
- {cluster: "proxy-url: 'https://localhost:$PORT'", seen: tls connect localhost tls Bearer t}
- {cluster: "proxy-url: 'https://u:SECRET@localhost:$SELF_SIGNED'", error: "proxy https://localhost"}
- {cluster: "proxy-url: 'socks5://u:p@localhost:$PORT'", seen: "socks localhost u:p tls Bearer t"}
- {cluster: "proxy-url: 'http://localhost:$PORT'", flags: "--proxy-url=socks5://localhost:$PORT", seen: socks localhost tls Bearer t}
- {cluster: "proxy-url: 'ftp://u:SECRET@localhost:$PORT'", error: proxy-url must be}
