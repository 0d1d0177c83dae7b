# A chain on the test cluster whose genesis and backup are on a claim.
images:
  node: {tag: test}
  registry: {tag: test}
filesSecret: files
filesClaim: files
settings:
  genesis_template_file: /mnt/files/genesis.json
  history_blocks: 1000000
  registry:
    # The test reads the registry from outside its pod.
    without: [tokens]
    backup_url: /mnt/files/backup
    backup_password_file: /etc/axolotl/files/password
  gateway:
    gateway_token_file: /etc/axolotl/files/token
nodes:
  storage: {className: moving}
registry:
  storage: {className: moving}
  service: {clusterIP: 10.214.0.9}
gateway:
  replicas: 0
