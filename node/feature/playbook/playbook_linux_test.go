package playbook

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/process"
)

var web1 = Host{ID: "mi-1", Record: func(context.Context, fleet.CommandID) (*rpc.OwnRecord, error) {
	return &rpc.OwnRecord{Name: "web1", Labels: map[string]string{"role": "web", "site": "eu-1"}}, nil
}}

// runScript runs the last step of a built-in document on a host, after a download of these files.
func runScript(t *testing.T, host Host, name string, parameters map[string][]string, files map[string]string) (runcmd.Outcome, string) {
	t.Helper()
	content, _, _ := document.Builtin(name)
	d, err := document.Parse(content)
	testcheck.NoError(t, err)
	steps, env, err := document.ResolveOnHost(d, parameters, document.CarriedBy(parameters))
	testcheck.NoError(t, err)

	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, "downloads", name)
		testcheck.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
	}
	root, err := os.OpenRoot(dir)
	testcheck.NoError(t, err)
	defer root.Close()

	plugins := runcmd.StandardPlugins()
	Extend(plugins, host)
	var stdout, stderr strings.Builder
	step := &steps[len(steps)-1]
	outcome := plugins[step.Action].Run(t.Context(), &runcmd.Task{
		Step: step, Account: process.Account{Own: true, Home: dir}, Dir: root, DirPath: dir, Stdout: &stdout, Stderr: &stderr,
		Env:   append(env, "PATH="+os.Getenv("PATH"), "HOME="+dir, "LANG=C.UTF-8"),
		Start: process.Run,
	})
	return outcome, stdout.String() + stderr.String()
}

// A playbook has plays for the host's name, for its groups, and for each way to write localhost.
// Each runs once, on the same host.
func TestPlaybookRunsAsItsHost(t *testing.T) {
	testcheck.Long(t)
	pkgtest.NeedPrograms(t, "ansible-playbook")
	t.Parallel()

	site := `
- hosts: localhost
  connection: local
  gather_facts: false
  tasks: [{set_fact: {shared: fact}}]
- hosts: all
  gather_facts: false
  tasks:
    - debug: {msg: "is {{ inventory_hostname }} {{ fleet_id }} {{ fleet_labels.site }} in {{ group_names | join(' ') }}"}
    - debug: {msg: "has {{ shared }} {{ hostvars['localhost'].shared }} {{ old }} {{ both }} {{ grouped }}"}
    - {raw: echo delegated $ANSIBLE_INVENTORY_ENABLED., delegate_to: localhost}
- {hosts: role_db, gather_facts: false, tasks: [{fail: {}}]}
`
	want := []string{
		`"is web1 mi-1 eu-1 in fleet role_web site_eu_1"`,
		`"has fact fact localhost web1 role_web"`,
		`"stdout": "delegated .`,
		"skipping: no hosts matched",
		"WARNING", // about role_db, and none about the inventory
		"web1                       : ok=",
	}
	for _, pattern := range []string{"web1", "role_web", "fleet", "localhost", "127.0.0.1", "all,localhost", "localhost:&role_web"} {
		site += "- {hosts: '" + pattern + "', gather_facts: false, tasks: [{debug: {msg: 'ran " + pattern + "'}}]}\n"
		want = append(want, `"ran `+pattern+`"`)
	}

	parameters := map[string][]string{"SourceType": {"HTTP"}, "PlaybookFile": {"my plays/site.yml"}, "InstallDependencies": {"False"}}
	outcome, output := runScript(t, web1, "AWS-ApplyAnsiblePlaybooks", parameters, map[string]string{
		"my plays/site.yml":                site,
		"my plays/host_vars/localhost.yml": "{old: localhost, both: localhost}",
		"my plays/host_vars/web1.yml":      "{both: web1}",
		"my plays/group_vars/role_web.yml": "{grouped: role_web, old: role_web}",
	})

	if outcome.State != fleet.Success {
		t.Fatalf("got %+v, want a success:\n%s", outcome, output)
	}
	for _, text := range want {
		if n := strings.Count(output, text); n != 1 {
			t.Errorf("the output has %s %d times, want once:\n%s", text, n, output)
		}
	}
}

// No play is for the host. The run fails, and names the groups that a play could have used.
func TestEveryPlaySkipped(t *testing.T) {
	testcheck.Long(t)
	pkgtest.NeedPrograms(t, "ansible-playbook")
	t.Parallel()

	outcome, output := runScript(t, web1, "AWS-RunAnsiblePlaybook", map[string][]string{"playbook": {"[{hosts: role_db, tasks: []}]"}}, nil)

	const want = "no play matches this host, which is web1 in the groups fleet, role_web, site_eu_1\n"
	if outcome.State != fleet.Failed || output != want {
		t.Errorf("got %+v and %q, want a failure and %q", outcome, output, want)
	}
}

// The host cannot learn its labels. It fails instead of skipping the plays of its groups.
func TestUnknownLabelsFailTheStep(t *testing.T) {
	const reason = "no quorum"
	host := Host{Record: func(context.Context, fleet.CommandID) (*rpc.OwnRecord, error) { return nil, errors.New(reason) }}

	outcome, _ := runScript(t, host, "AWS-RunAnsiblePlaybook", map[string][]string{"playbook": {"[]"}}, nil)

	if outcome.State != fleet.Failed || outcome.Reason != reason {
		t.Errorf("got %+v, want a failure with the reason %q", outcome, reason)
	}
}
