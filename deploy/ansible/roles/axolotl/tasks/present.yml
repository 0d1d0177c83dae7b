# any_errors_fatal does not end a play whose whole batch became unreachable.
- name: Stop after a lost connection
  ansible.builtin.assert:
    that: groups.axolotl_rolling is subset(ansible_play_hosts)
    fail_msg: >-
      The connection to {{ groups.axolotl_rolling | difference(ansible_play_hosts) | join(', ') }} was lost, so the run stops here.
      Run it again.
    quiet: true
  run_once: true
