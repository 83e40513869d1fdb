# A site with a host name and HTTPS. Names that end in .localhost get their certificate from a local authority.
#
#   hoist up -d -f examples/https/compose.yaml
#   hoist route ca >hoist.crt
#   curl --cacert hoist.crt https://hello.localhost/

services:
  web:
    image: hoist/hello
    command: ["serve"]
    restart: unless-stopped
    x-hoist-route: hello.localhost
    deploy:
      replicas: 2
