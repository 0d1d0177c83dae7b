- name: Wait for the old blocks; the chain takes transactions, and they return even if you interrupt this
  axolotl_await: {goal: old_blocks}
  run_once: true
