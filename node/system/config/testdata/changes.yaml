# Written by fleet. "fleet agent --help" lists the settings.
version: 1
advertise: "[2001:db8::1]:7790"
data-dir: "/srv/a \"b\""
log:
  level: "debug"
  format: "json"
disk-budget: "2GiB"
