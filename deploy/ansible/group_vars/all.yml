# Saves several SSH commands in each task, and keeps arguments out of temporary files.
ansible_pipelining: true
ansible_python_interpreter: /usr/bin/python3
