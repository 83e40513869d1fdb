services:
  db:
    image: busybox
    init: true
    command: sleep 1000
    container_name: my-db
    networks: [back, front, side]
  web:
    image: busybox
    command: ping -c1 database
    links: ["db:database"]
    networks: [back]
networks:
  back:
  front:
  side:
