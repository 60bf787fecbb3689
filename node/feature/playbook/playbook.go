// Package playbook makes the built-in Ansible documents run a playbook as this host: under its name
// in the fleet, and in the groups that "fleet inventory ansible" lists it in.
//
// The scripts of those documents call the host localhost. A released document cannot change, and
// callers get version 1 by default, so the host adapts a script before it runs.
package playbook

import (
	"context"
	_ "embed"
	"encoding/json"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/ansibleinventory"
)

// Host is the host that playbooks run as.
type Host struct {
	ID fleet.NodeID

	// Record returns the host's name and labels for a command or a scheduled run.
	Record func(ctx context.Context, command fleet.CommandID) (*rpc.OwnRecord, error)
}

// Extend wraps the plugins that run the scripts of the built-in Ansible documents.
func Extend(plugins runcmd.Plugins, host Host) {
	if runtime.GOOS == "windows" {
		return // those scripts need /bin/sh
	}
	for _, action := range []string{runcmd.ActionShell, document.ActionDownloadedScript} {
		plugins[action] = plugin{next: plugins[action], host: host}
	}
}

var (
	//go:embed inventory.sh
	writeInventory string

	//go:embed fleet_host.py
	inventoryPlugin string
)

// adaptScript replaces the inventory of a released script, and the error that describes it.
var adaptScript = strings.NewReplacer(
	"set -- --inventory localhost,",
	writeInventory+`set -- --inventory "$inventory/host.json"`,

	"which is localhost and in no group: use hosts: all or hosts: localhost",
	"which is $FLEET_ANSIBLE_SUMMARY",
)

// releasedScripts returns the scripts that adaptScript applies to.
var releasedScripts = sync.OnceValue(func() (scripts []string) {
	for _, name := range []string{"AWS-ApplyAnsiblePlaybooks", "AWS-RunAnsiblePlaybook"} {
		content, _, _ := document.Builtin(name) // it is part of the binary, so it exists and parses
		if d, err := document.Parse(content); err == nil {
			scripts = append(scripts, scriptOf(&d.Steps[len(d.Steps)-1]))
		}
	}
	return scripts
})

func scriptOf(s *document.Step) string {
	lines, _ := document.Strings(s.Inputs["runCommand"])
	return strings.Join(lines, "\n")
}

type plugin struct {
	next runcmd.Plugin
	host Host
}

// Run implements runcmd.Plugin.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	script := scriptOf(t.Step)
	if !slices.Contains(releasedScripts(), script) {
		return p.next.Run(ctx, t)
	}

	env, err := p.environment(ctx, t)
	if err != nil {
		const noExitCode = -1
		if ctx.Err() != nil {
			return runcmd.StoppedOutcome(ctx, noExitCode)
		}
		return runcmd.Outcome{State: fleet.Failed, Code: noExitCode, Reason: err.Error()}
	}

	step := *t.Step
	step.Inputs = maps.Clone(step.Inputs)
	step.Inputs["runCommand"] = adaptScript.Replace(script)

	task := *t
	task.Step = &step
	task.Env = slices.Concat(t.Env, env)
	return p.next.Run(ctx, &task)
}

// environment returns the variables that inventory.sh reads. Names and labels never become part of the script.
func (p plugin) environment(ctx context.Context, t *runcmd.Task) ([]string, error) {
	if t.Resumed {
		return nil, nil // the playbook is already running, and its result must not depend on the voters
	}

	record, err := p.host.Record(ctx, t.Command)
	if err != nil {
		return nil, err
	}

	groups := ansibleinventory.GroupsOf(record.Labels)
	host, err := json.Marshal(map[string]any{
		"name":   record.Name,
		"groups": groups,
		"vars":   ansibleinventory.VariablesOf(p.host.ID, record.Name, record.Labels),
	})
	return []string{
		"FLEET_ANSIBLE_NAME=" + record.Name,
		"FLEET_ANSIBLE_SUMMARY=" + record.Name + " in the groups " + strings.Join(groups, ", "),
		"FLEET_ANSIBLE_HOST=" + string(host),
		"FLEET_ANSIBLE_PLUGIN=" + inventoryPlugin,
	}, err
}
