version: 1
name: web-1.example.net
listen: :7790
advertise: 192.0.2.7:7790
data-dir: /var/lib/fleet
socket: /run/fleet/other.sock
log:
  level: info
  format: text
commands:
  max-processes: "4096"
  max-memory: 80%
  max-cpu: none
disk-budget: 1GiB
parameters: 127.0.0.1:779
