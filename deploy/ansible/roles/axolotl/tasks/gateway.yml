- name: Wait for the gateway
  ansible.builtin.uri: {url: "https://127.0.0.1:8545/readyz", validate_certs: false, use_proxy: false}
  register: axolotl_result
  until: axolotl_result.status == 200
  retries: 30
  delay: 2
