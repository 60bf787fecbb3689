version: 1
listen: :7790
data-dir: /var/lib/fleet
log:
  level: info
  format: text
commands:
  max-processes: "4096"
  max-memory: 80%
  max-cpu: none
disk-budget: 1GiB
parameters: 127.0.0.1:779
