//go:build lab && linux

package lab_test

import (
	"fmt"
	"testing"

	"fleet/scripts/lab"
)

// releaseOfApp is a document with a service that ends after some time, and the inputs of its last step.
const releaseOfApp = `schemaVersion: "2.2"
idempotent: true
mainSteps:
  - action: fleet:file
    name: unit
    inputs:
      path: /etc/systemd/system/app.service
      content: "[Service]\nExecStart=/bin/sleep %s\nRestart=always\n"
      restart: app
      onFailure: exit
  - action: fleet:service
    name: service
    inputs: {name: app, state: running, %s}
`

// A service crashes some seconds after each start, and systemd restarts it, so it is nearly always running.
func TestCrashLoopFailsRollout(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 1, Systemd: true})
	h := l.Hosts()[0]
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	h.WaitReady()

	h.Sh("mkdir /root/app").OK()
	h.WriteFile("/root/app/state.yaml", "kind: association\nAll: true\nDocument: app\n")
	release := func(lifetime, inputs string) lab.Result {
		h.WriteFile("/root/app/app.yaml", fmt.Sprintf(releaseOfApp, lifetime, inputs))
		return h.Fleet("apply", "/root/app", "--wait")
	}
	release("infinity", "watchSeconds: 1").OK()

	// The only host is the canary, so it is watched for longer than others.
	release("15", "").Want(2).Has("rolled back: .*keeps restarting")
	h.Sh("systemctl is-active app && grep infinity /etc/systemd/system/app.service").OK()

	// A loop that begins later is noticed by the next run, which changes nothing.
	h.WriteFile("/etc/systemd/system/other.service", "[Service]\nExecStart=/bin/sleep 15\nRestart=always\n")
	h.Sh("systemctl start other; until systemctl show -P NRestarts other | grep 1; do sleep 1; done").OK()
	h.Fleet("run", "--all", "--document", "Fleet-Service", "Name=other").Want(2).Has("keeps restarting")
}
