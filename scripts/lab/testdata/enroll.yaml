# What "fleet enroll --new" does, for BenchmarkEnroll. It is tuned for speed: it uses pipelining,
# gathers no facts and checks nothing first. The root key passes through host1's memory file system.
- hosts: all
  become: true
  gather_facts: false
  vars:
    ansible_become_password: "{{ lookup('file', '/root/password') }}"
    ansible_pipelining: true
    ansible_python_interpreter: /usr/bin/python3
  tasks:
    - name: Install the binary
      copy: {src: /usr/local/bin/fleet, dest: /usr/bin/fleet, mode: "0755"}

    - name: Create the fleet and a token
      shell: |
        set -e
        fleet init --name acme --root-key /run/acme.key >&2
        fleet node label host1 env=lab >&2
        fleet activation create --limit {{ groups.all | length }} --expires 10m --label env=lab
      run_once: true
      register: token
      no_log: true

    - name: Join
      command: {cmd: fleet join --token-file -, stdin: "{{ token.stdout }}"}
      when: inventory_hostname != "host1"
      no_log: true

    - name: Revoke the token, add the voters and run a test command
      shell: |
        set -e
        fleet activation rm $(fleet activation ls -o name)
        fleet quorum add host2 host3 --root-key /run/acme.key --yes
        fleet run --all --yes -- true
      run_once: true

    - name: Fetch the root key and the credential
      fetch: {src: "{{ item }}", dest: /root/, flat: true}
      loop: [/run/acme.key, /root/.config/fleet/acme]
      run_once: true

    - name: Remove them from the host
      command: rm /run/acme.key /root/.config/fleet/acme
      run_once: true
