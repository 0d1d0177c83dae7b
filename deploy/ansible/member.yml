# Deploys the machines of one member of a consortium, or makes them match the inventory. See docs/consortium.md.
- name: Check the invocation
  ansible.builtin.import_playbook: plays/guard.yml

# The inventory decides what the role deploys, so that reboot.yml, upgrade.yml and remove.yml serve members too.
- name: Deploy the member's machines
  ansible.builtin.import_playbook: site.yml
  vars: {axolotl_expects_member: true}
