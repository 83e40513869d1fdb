services:
  web:
    image: busybox
    command: sleep 1000
    healthcheck:
      test: [
        "CMD-SHELL",
        "true"
      ]
      interval: 1s
    environment: {
      A: "1",
    }
