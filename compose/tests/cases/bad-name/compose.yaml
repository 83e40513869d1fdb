name: "..."
services: {}
