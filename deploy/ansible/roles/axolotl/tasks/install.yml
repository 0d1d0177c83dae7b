# Gives bare machines their programs, and the operator's computer the site's secrets.
- name: Install on a bare machine
  when: not ansible_facts.axolotl.package
  block:
    - name: Upload Axolotl
      ansible.builtin.include_tasks: upload.yml

    # It would start a cluster of its own on the same ports.
    - name: Mask the distribution's etcd service
      ansible.builtin.file: {path: /etc/systemd/system/etcd.service, src: /dev/null, state: link, follow: false}
      when: not axolotl_plan.is_member

    - name: Install etcd and OpenSSL
      ansible.builtin.apt:
        name: "{{ ['adduser', 'openssl'] + ([] if axolotl_plan.is_member else ['etcd-client', 'etcd-server']) }}"
        install_recommends: false
        update_cache: true
        lock_timeout: "{{ axolotl_timeout }}"

    - name: Install Axolotl
      ansible.builtin.include_tasks: package.yml

- name: Complete the site directory
  axolotl_directory:
    step: complete
    record: "{{ axolotl_plan.record }}"
    is_restore: "{{ axolotl_action | default('') == 'restore' }}"
    is_member: "{{ axolotl_plan.is_member }}"
  when: inventory_hostname == axolotl_plan.keeper
  no_log: true
