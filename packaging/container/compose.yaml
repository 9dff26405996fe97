# A three-node cluster with mutual TLS, on one machine:
#
#   docker compose up --detach --build       (or podman-compose, or docker-compose)
#   docker compose exec a merganser keyspace create carts
#   docker compose exec b merganser put carts ada milk --blind
#   docker compose kill c
#   docker compose exec a merganser get carts ada
#
# All containers share one volume of certificates, including the CA's private key. Do not use this in production.
x-node: &node
  image: localhost/merganser
  restart: unless-stopped
  depends_on:
    certificates: { condition: service_completed_successfully }

services:
  certificates:
    image: localhost/merganser
    build: { context: ../.., dockerfile: packaging/container/Containerfile }
    volumes: ["certificates:/etc/merganser/certs"]
    working_dir: /etc/merganser
    entrypoint: ["/bin/sh", "-ec"]
    command:
      - |
        test -e certs/ca.key || merganser cert ca compose
        merganser cert node a b c --address a,b,c
        merganser cert client compose
  a:
    <<: *node
    environment: &client { MERGANSER_NODE: "a:7401,b:7401,c:7401", MERGANSER_TLS: /etc/merganser/certs/clients/compose }
    command: serve --config /etc/merganser/node.toml --set node.name=a --set tls.dir=/etc/merganser/certs/nodes/a
    volumes: ["./node.toml:/etc/merganser/node.toml:ro", "certificates:/etc/merganser/certs", "a:/var/lib/merganser"]
  b:
    <<: *node
    environment: *client
    command: serve --config /etc/merganser/node.toml --set node.name=b --set tls.dir=/etc/merganser/certs/nodes/b
    volumes: ["./node.toml:/etc/merganser/node.toml:ro", "certificates:/etc/merganser/certs", "b:/var/lib/merganser"]
  c:
    <<: *node
    environment: *client
    command: serve --config /etc/merganser/node.toml --set node.name=c --set tls.dir=/etc/merganser/certs/nodes/c
    volumes: ["./node.toml:/etc/merganser/node.toml:ro", "certificates:/etc/merganser/certs", "c:/var/lib/merganser"]

volumes:
  certificates:
  a:
  b:
  c:
