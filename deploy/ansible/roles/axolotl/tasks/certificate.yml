- name: Issue or renew the machine's certificate
  ansible.builtin.command:
    argv: [sh, -s, "{{ axolotl_certificate_days }}", "{{ axolotl_renew_days }}", "{{ axolotl_names }}"]
    stdin: "{{ lookup('file', 'certificate.sh') }}"
  vars:
    axolotl_names: >-
      IP:{{ axolotl_machine.address }},{{ 'IP' if axolotl_machine.host is search('^[0-9.]+$|:') else 'DNS' }}:{{ axolotl_machine.host
      }},IP:127.0.0.1,DNS:localhost
  register: axolotl_certificate
  changed_when: axolotl_certificate.stdout == 'issued'
