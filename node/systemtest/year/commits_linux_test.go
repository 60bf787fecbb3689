package year

// In the year simulation, people apply commits of one folder. Its parameter, document and
// association each put a word into the script, so a host can tell which files it runs. Its labels
// file gives all hosts a label, by which the document's template lists them.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/folders"
	"fleet/node/sim"
	"fleet/node/system/process"
)

const (
	shop = "shop" // the name of the association, and the first word of its script

	anyEdits = "value|steps|hosts|value,steps|value,hosts|value,steps,hosts|rename,value|rename,fail|label|label,fail|value,steps,large"

	commitJob jobKind = "commit"
)

// A commit is the content of the folder.
type commit struct {
	parameter, value string
	steps            string
	hosts            string // separated by commas
	label            string // the value of the label "commit"
	lists            string // the directory to which the template is written
	filler           string // if set, further documents make the change larger than a log entry
}

func (c commit) script() string {
	return strings.Join([]string{shop, c.value, c.steps, c.label, c.hosts}, " ")
}

// listFile has the hosts that the commit's template found in its last run.
func (c commit) listFile() string { return filepath.Join(c.lists, c.label) }

func (c commit) files() map[string]string {
	const document = `{schemaVersion: "2.2", description: %q, parameters: {V: {type: String, default: %q}, H: {type: String}},
  mainSteps: [%s {action: "aws:runShellScript", name: run, inputs: {runCommand: ["shop {{V}} %s {{H}}"]}}]}`
	const listStep = `{action: "fleet:file", name: list,
  inputs: {path: %q, template: true, onFailure: exit, content: '{{ range hosts "commit=%s" }}{{ .Name }} {{ end }}'}},`
	const association = `{kind: association, Document: steps, Schedule: rate(6 hours), MaxConcurrency: "3",
  Nodes: [%[1]s], Parameters: {H: %[1]q}}`

	list := fmt.Sprintf(listStep, c.listFile(), c.label)
	files := map[string]string{
		"labels.yaml":     fmt.Sprintf("kind: labels\nhosts: {%q: {commit: %s}}", strings.Join(yearHosts, ","), c.label),
		"parameters.yaml": fmt.Sprintf("kind: parameters\nparameters: {/shop/%s: %s}", c.parameter, c.value),
		"steps.yaml":      "---\n" + fmt.Sprintf(document, "steps", "{{ssm:/shop/"+c.parameter+"}}", list, c.steps+" "+c.label),
		shop + ".yaml":    "---\n" + fmt.Sprintf(association, c.hosts),
	}
	if c.filler != "" {
		for _, name := range []string{"aaa", "bbb", "ccc", "ddd"} {
			files[name+".yaml"] = "---\n" + fmt.Sprintf(document, strings.Repeat(name, 18_000), "unused", "", c.filler)
		}
	}
	return files
}

// newCommit edits a commit, and allows hosts to run the result.
func (y *year) newCommit(c commit, edits string) commit {
	c.filler = ""
	for edit := range strings.SplitSeq(edits, ",") {
		token := y.newToken()
		switch edit {
		case "value":
			c.value = token
		case "fail":
			c.value = "fail-" + token
		case "rename":
			c.parameter = token
		case "steps":
			c.steps = token
		case "label":
			c.label = token
		case "large":
			c.filler = token
		case "hosts":
			spared := y.serial % len(yearHosts)
			c.hosts = strings.Join(slices.Concat(yearHosts[:spared], yearHosts[spared+1:]), ",")
		}
	}

	y.world.Lock()
	defer y.world.Unlock()
	y.commits = append(y.commits, c)
	return c
}

func (y *year) lastCommit() commit {
	if len(y.commits) == 0 {
		return commit{
			parameter: "first", value: "first", steps: "first", label: "first",
			hosts: strings.Join(yearHosts, ","), lists: y.T.TempDir(),
		}
	}
	return y.commits[len(y.commits)-1]
}

// applyCommit takes the edits, and what happens meanwhile: alone, rival, killed or election.
func (y *year) applyCommit(args []string) error {
	edits, event := args[0], args[1]
	leader := y.Leader()
	if leader == "" {
		return errSkipped
	}

	base := y.lastCommit()
	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		plan, err := y.planCommit(ctx, c, y.newCommit(base, edits))
		if err != nil {
			return err
		}

		switch event {
		case "rival":
			return y.commitWithRival(ctx, c, plan, y.newCommit(base, "steps"))
		case "killed", "election":
			y.commitInterrupted(ctx, c, plan, leader, event)
			return nil
		}
		return plan.Commit(ctx, c, printWarnings)
	})
}

func printWarnings(warnings []fleet.Warning) { fmt.Println("  warnings:", warnings) }

func (y *year) planCommit(ctx context.Context, c *client.Client, content commit) (*folders.Plan, error) {
	dir := y.T.TempDir()
	for name, text := range content.files() {
		testcheck.NoError(y.T, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	items, err := folders.Read(dir)
	testcheck.NoError(y.T, err)

	const everywhere, withContents = false, false
	prune, err := folders.NewScope(everywhere, []string{"/shop"})
	testcheck.NoError(y.T, err)
	plan, err := folders.Compare(ctx, c, dir, items, prune, withContents)
	if err != nil {
		return nil, err
	}
	return plan, plan.DeferRemovals(ctx, c)
}

// commitWithRival commits two plans at once, which were made against the same state.
func (y *year) commitWithRival(ctx context.Context, c *client.Client, plan *folders.Plan, rival commit) error {
	rivalPlan, err := y.planCommit(ctx, c, rival)
	if err != nil {
		return err
	}

	rivalResult := make(chan error)
	go func() { rivalResult <- rivalPlan.Commit(ctx, c, printWarnings) }()
	err = plan.Commit(ctx, c, printWarnings)
	rivalErr := <-rivalResult
	if err == nil || rivalErr == nil {
		return nil
	}
	return errors.Join(err, rivalErr)
}

// commitInterrupted kills the client or isolates the leader as soon as one more entry is applied.
func (y *year) commitInterrupted(ctx context.Context, c *client.Client, plan *folders.Plan, leader, event string) {
	ctx, kill := context.WithCancel(ctx)
	interrupt := kill
	if event == "election" {
		y.disturbed = true
		interrupt = func() { y.Net.Isolate(y.Hosts[leader]) }
	}

	fsm := y.Nodes[leader].StateMachine()
	next := fsm.Applied() + 1
	var watcher sync.WaitGroup
	watcher.Go(func() {
		if fsm.WaitApplied(ctx, next) == nil {
			interrupt()
		}
	})

	err := plan.Commit(ctx, c, printWarnings) // either result is valid
	fmt.Println("  the interrupted apply returned:", err)
	kill()
	watcher.Wait()
}

// runCommit checks that one commit has this script for this host, and that the run has used that commit's
// labels. The caller holds year.world.
func (m *simulatedMachine) runCommit(ctx context.Context, script string) process.Exit {
	fmt.Printf("  %s starts %s\n", m.name, script)
	m.y.ranKinds[commitJob]++

	contains := func(c commit) bool { return c.script() == script && strings.Contains(c.hosts, m.host) }
	if i := slices.IndexFunc(m.y.commits, contains); i < 0 {
		m.y.violated("mixed", "%s ran %q, which is in none of the commits %+v", m.name, script, m.y.commits)
	} else if listed, err := os.ReadFile(m.y.commits[i].listFile()); len(listed) == 0 {
		m.y.violated("relabeled", "%s ran %q with the labels of another commit, so its template listed no host (error: %v)", m.name, script, err)
	}

	switch alive := m.work(ctx, sim.RunTime); {
	case !alive:
		return killed
	case strings.Contains(script, "fail"):
		return process.Exit{Code: 1}
	}
	return process.Exit{}
}

// checkShop requires that hosts can run the active commit, whatever later ones have pruned.
func (i *inspection) checkShop(v *fleet.AssociationView) {
	if i.healthy && v.Problem != "" && !associations.Busy(v) {
		i.complain("lost", "hosts cannot return to the active commit: %s", v.Problem)
	}
}
