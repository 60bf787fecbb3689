schemaVersion: "2.2"
description: what follows a failed step
parameters:
  Code: {type: String, default: "0"}
mainSteps:
- {name: goesOn, action: aws:runShellScript, inputs: {runCommand: [echo first, exit 1]}}
- {name: asks, action: aws:runShellScript, inputs: {onFailure: exit, runCommand: [echo second, "exit {{ Code }}"]}}
- {name: later, action: aws:runShellScript, inputs: {runCommand: [echo third]}}
- {name: always, action: aws:runShellScript, inputs: {finallyStep: true, runCommand: [echo last]}}
