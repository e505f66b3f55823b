# A ledger of four members on one machine, with TLS and tokens. Load or build the image first, as
# docs/operate/install.md describes, and then run:
#
#   docker compose up --detach
#   line=$(docker compose run --rm -T client client consent alice/app default)
#   docker compose exec alice consortium client add app "$line" --dir /member
#   docker compose exec alice consortium space create notes/ --writers alice/app --dir /member
#   docker compose run --rm client submit put notes/greeting hello
#   docker compose down              # add --volumes to delete the ledger
#
# As in production, only a key with a name can write, and only into a space.
# One machine holds every key, so use this to try the ledger or to develop against it.
name: consortium

x-image: &image
  image: ${CONSORTIUM_IMAGE:-consortium:latest}
  pull_policy: never
  read_only: true
  security_opt: ["no-new-privileges:true"]

x-member: &member
  <<: *image
  depends_on:
    found: { condition: service_completed_successfully }
  environment:
    CONSORTIUM_LISTEN_API: 0.0.0.0:7200
  healthcheck:
    test: [CMD, consortium, status, --dir, /member]
    interval: 5s
    start_period: 1m
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 20s

services:
  # Creates the keys, certificates, tokens and genesis file on the first start. It runs as root
  # because new volumes belong to root.
  found:
    <<: *image
    user: "0:0"
    entrypoint: [bash, /found, alice, bob, carol, dave]
    volumes:
      - ./compose-found:/found:ro
      - alice:/volumes/alice
      - bob:/volumes/bob
      - carol:/volumes/carol
      - dave:/volumes/dave
      - client:/volumes/client

  alice:
    <<: *member
    volumes: ["alice:/member"]
    ports: ["127.0.0.1:7201:7200"]
  bob:
    <<: *member
    volumes: ["bob:/member"]
    ports: ["127.0.0.1:7202:7200"]
  carol:
    <<: *member
    volumes: ["carol:/member"]
    ports: ["127.0.0.1:7203:7200"]
  dave:
    <<: *member
    volumes: ["dave:/member"]
    ports: ["127.0.0.1:7204:7200"]

  # The command line, with a token for each member.
  client:
    <<: *image
    profiles: [client]
    depends_on:
      alice: { condition: service_healthy }
      bob: { condition: service_healthy }
      carol: { condition: service_healthy }
    command: [status]
    working_dir: /client
    environment:
      CONSORTIUM_CREDENTIALS: /client/credentials.json
      CONSORTIUM_GENESIS: /client/genesis.json
      CONSORTIUM_HOME: /client
    cap_drop: [ALL]
    volumes: ["client:/client"]

volumes:
  alice:
  bob:
  carol:
  dave:
  client:
