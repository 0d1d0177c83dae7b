# Gives bare machines their programs, and the operator's computer the site's secrets.
- name: Install on a bare machine
  when: not ansible_facts.axolotl.package
  block:
    - name: Upload Axolotl
      ansible.builtin.include_tasks: upload.yml

    # It would start a cluster of its own on the same ports.
    - name: Mask the distribution's etcd service
      ansible.builtin.file: {path: /etc/systemd/system/etcd.service, src: /dev/null, state: link, follow: false}

    - name: Install etcd and OpenSSL
      ansible.builtin.apt:
        name: [adduser, etcd-client, etcd-server, openssl]
        install_recommends: false
        update_cache: true

    - name: Install Axolotl
      ansible.builtin.include_tasks: package.yml

- name: Complete the site directory
  when: inventory_hostname == axolotl_plan.keeper and axolotl_missing | length > 0
  vars:
    axolotl_missing: "{{ [axolotl_local.site] | product(axolotl_secrets) | map('path_join') | reject('file') | list }}"
  block:
    - name: Create the site directory
      ansible.builtin.file: {path: "{{ axolotl_local.site }}", state: directory, mode: "0700"}
      delegate_to: localhost
      become: false

    - name: Keep its secrets out of Git
      ansible.builtin.copy: {dest: "{{ axolotl_local.site }}/.gitignore", content: "*\n!site.json\n", mode: "0600", force: false}
      delegate_to: localhost
      become: false

    - name: Create the secrets that no machine has
      ansible.builtin.script: secrets.sh
      changed_when: true

    - name: Read the secrets
      ansible.builtin.slurp: {src: "/etc/axolotl/site/{{ item | basename }}"}
      loop: "{{ axolotl_missing }}"
      register: axolotl_read
      no_log: true

    - name: Save the secrets
      ansible.builtin.copy: {dest: "{{ item.item }}", content: "{{ item.content | b64decode }}", mode: "0600"}
      loop: "{{ axolotl_read.results }}"
      delegate_to: localhost
      become: false
      no_log: true
