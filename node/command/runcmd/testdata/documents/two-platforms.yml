---
schemaVersion: '2.2'
description: |
  # Uptime of every host

  Each platform has its own step; the other one is skipped.
mainSteps:
- name: WindowsHosts
  action: aws:runPowerShellScript
  precondition:
    StringEquals: [platformType, Windows]
  inputs:
    runCommand: ["(Get-Date) - (Get-CimInstance Win32_OperatingSystem).LastBootUpTime"]
- name: LinuxHosts
  action: aws:runShellScript
  description: Only this one has something to say here
  precondition:
    StringEquals: [Linux, platformType]
  maxAttempts: 3
  isEnd: true
  inputs:
    timeoutSeconds: "30"
    runCommand: [test -r /proc/uptime && echo up]
