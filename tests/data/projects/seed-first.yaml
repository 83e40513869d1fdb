services:
  app:
    image: busybox
    init: true
    command: sh -c "exit 7"
    depends_on:
      seed:
        condition: service_completed_successfully
  seed:
    image: busybox
    command: "true"
