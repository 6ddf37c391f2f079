self-hosted-runner:
  labels: [cairn-test]
