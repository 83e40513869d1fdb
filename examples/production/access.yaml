# CI reaches the managers here. In production, use a name with an address record for each manager.
endpoint: 10.213.0.1:2378
projects:
  notes: {deploy: [ci], hosts: [notes.example.com]}
