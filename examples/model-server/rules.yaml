unprivileged: true
max_priority: 0             # users cannot put their jobs above the service
partitions:
  - name: day
    preempt: true
    min_run_minutes: 10     # a job gets some work done before it makes way again
projects:
  vision: { devices: 4 }    # for the service's replicas and the project's jobs together
