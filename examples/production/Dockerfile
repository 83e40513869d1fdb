# The database's image has all that the application needs: a shell, nc and psql.
FROM postgres:15-alpine
COPY app/ /app/
COPY migrations/ /app/migrations/
USER postgres
ENTRYPOINT []
# nc runs the script once for each connection.
CMD ["nc", "-ll", "-p", "8080", "-e", "/app/serve"]
