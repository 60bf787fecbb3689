# Written by fleet. "fleet agent --help" names what may stand here.
version: 1
advertise: "[2001:db8::1]:7790"
data-dir: "/srv/a \"b\""
log:
  level: "debug"
  format: "json"
disk-budget: "2GiB"
