- name: Start the members that have their data
  ansible.builtin.systemd: {name: axolotl-etcd, state: started, enabled: true, daemon_reload: true}
  when: "'axolotl-etcd' in axolotl_me.stopped and inventory_hostname not in axolotl_plan.joining"

# etcd refuses a change that would cost its quorum, and any change until its members have been connected for five seconds.
- name: Change the members
  when: axolotl_plan.has_quorum and inventory_hostname == axolotl_plan.source
  block:
    - name: Remove wiped and retiring members
      ansible.builtin.command: "{{ axolotl_etcdctl }} member remove {{ item }}"
      loop: "{{ axolotl_plan.obsolete_members }}"
      register: axolotl_result
      until: axolotl_result.rc == 0
      retries: 10
      delay: 2
      changed_when: true

    - name: Add the new member
      ansible.builtin.command: >-
        {{ axolotl_etcdctl }} member add {{ item }} --peer-urls https://{{ axolotl_plan.machines[item].address }}:2380
      loop: "{{ axolotl_plan.joining }}"
      register: axolotl_result
      until: axolotl_result.rc == 0
      retries: 10
      delay: 2
      changed_when: true

- name: Start the new members
  when: inventory_hostname in axolotl_plan.joining
  block:
    # The token gives a restored site another cluster id. It is kept, so that an interrupted run can be finished.
    - name: Name the other members
      ansible.builtin.copy:
        dest: /run/axolotl-etcd.env
        content: |
          ETCD_INITIAL_CLUSTER={{ axolotl_plan.initial_cluster }}
          {% if axolotl_plan.founding and not axolotl_plan.has_quorum %}
          ETCD_INITIAL_CLUSTER_STATE=new
          ETCD_INITIAL_CLUSTER_TOKEN={{ lookup('file', axolotl_local.site ~ '/site-ca.pem') | hash }}-{{ axolotl_plan.record.restored_at | default(0) }}
          {% endif %}
        mode: "0644"

    - name: Start etcd
      ansible.builtin.systemd: {name: axolotl-etcd, state: restarted, enabled: true, daemon_reload: true}

- name: Wait until each member is part of a quorum
  axolotl_facts:
  register: axolotl_result
  until: axolotl_result.ansible_facts.axolotl.cluster is mapping
  retries: 15
  delay: 2
  when: inventory_hostname in axolotl_plan.replicas

- name: Keep the members from joining a second time
  ansible.builtin.file: {path: /run/axolotl-etcd.env, state: absent}
  when: axolotl_me.needs_setup
