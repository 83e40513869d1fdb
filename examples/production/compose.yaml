# A web application with PostgreSQL on three machines, deployed from CI. README.md has the commands.
name: notes

services:
  web:
    build: .
    init: true
    # Every machine answers for this host. Hoist replaces one replica at a time, and undoes a release that fails.
    # With a public name, leave out `tls` and run `hoist route acme --email ADDRESS`.
    x-hoist-route: {host: notes.example.com, port: 8080, tls: local, https_redirect: true}
    x-hoist-probe:
      ready: {http: 8080/health, interval: 2s, start_period: 10s}
    # Runs once for each release, while the previous one still serves.
    pre_start:
      - command: /app/migrate
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}
    restart: always
    deploy:
      replicas: 2

  db:
    image: postgres:15-alpine
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
      interval: 5s
      start_period: 60s
      start_interval: 1s
    restart: always
    # The database is frozen for the moment of each backup. Once a week, a drill starts it on the newest one.
    x-hoist-backup:
      to: offsite
      cron: "0 * * * *"
      keep: {hourly: 24, daily: 7, weekly: 4}
      drill:
        cron: "30 5 * * 0"
        command: psql -h 127.0.0.1 -U postgres -c 'select count(*) from notes'

volumes:
  data:
    # The database follows its service off a machine that is drained.
    x-hoist-move: on-drain

secrets:
  db_password:
    # From CI's secret variables.
    environment: DB_PASSWORD
